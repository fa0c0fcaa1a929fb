OUTPUT_FORMAT(binary)
SECTIONS {
    . = 0;
    .all : { *(.head) *(.text*) *(.rodata*) *(.data*) *(.bss*) }
    /DISCARD/ : { *(*) }
}
