"""Defines the layout that the screens share: title, tabs, picture, a list with its details, filter and keys."""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from typing import ClassVar, Final

from rich.text import Text
from textual import events
from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.containers import Container, VerticalScroll
from textual.screen import ModalScreen, Screen
from textual.widget import Widget
from textual.widgets import Static

from splitbrain.base import output
from splitbrain.base.errors import UsageError
from splitbrain.base.words import format_number
from splitbrain.reports.text import PARAGRAPH_LIMIT, sanitize
from splitbrain.reports.viewer.tabs import Tab, format_details

WIDE: Final = 112
"""From this many columns on, the details stand beside the list."""
bind: Final = partial(Binding, priority=True)
"""Textual finishes such a binding before it reads the next key. Other keys queue up in the widgets, and when they come
in one burst, as over SSH, the text of a filter would reach the screen before the `/` has opened the box."""


class VisibleLines(Widget):
    """The visible lines of a tab. Textual's own tables hold every row, which is too slow for a long history."""

    def __init__(self, owner: TabScreen) -> None:
        super().__init__()
        self._owner = owner
        self._top = 0  # the place in `Tab.kept` of the first visible line

    def render(self) -> Text:
        tab = self._owner.tab
        lines = [Text(f" {tab.heading}", "dim")] if tab.heading else []
        height = max(1, self.size.height - len(lines))
        self._follow_cursor(tab, height)
        for place, number in enumerate(tab.kept[self._top : self._top + height], self._top):
            item = tab.make_item(int(number))
            text = sanitize(item.text, PARAGRAPH_LIMIT)
            if place == tab.cursor:
                lines.append(Text(f"›{text}", f"{item.style} not dim reverse".strip()))
            else:
                lines.append(Text(f" {text}", item.style))
        for line in lines:
            line.truncate(self.size.width, overflow="ellipsis", pad=True)
        return Text("\n").join(lines)

    def _follow_cursor(self, tab: Tab, height: int) -> None:
        """Scroll as little as possible to show the cursor. After a jump, show what is around it."""
        has_jumped = not self._top - 1 <= tab.cursor <= self._top + height
        top = tab.cursor - height // 2 if has_jumped else self._top
        latest_top = min(tab.cursor, len(tab.kept) - height)
        earliest_top = max(0, tab.cursor - height + 1)
        self._top = max(earliest_top, min(top, latest_top))

    def on_click(self, event: events.Click) -> None:
        tab = self._owner.tab
        heading_lines = 1 if tab.heading else 0
        place = self._top + event.y - heading_lines
        self._owner.action_move(place - tab.cursor)

    def on_mouse_scroll_down(self) -> None:
        self._owner.action_move(1)

    def on_mouse_scroll_up(self) -> None:
        self._owner.action_move(-1)


class TextScreen(ModalScreen[None]):
    """Text over the whole screen: all keys, or long details."""

    DEFAULT_CSS = "TextScreen { background: $background; padding: 0 1 }"
    BINDINGS: ClassVar[list[BindingType]] = [bind("escape,q,question_mark,space,enter", "app.pop_screen")]

    def __init__(self, text: Text) -> None:
        super().__init__()
        self._text = text
        text.plain = output.escape_multiline(text.plain)

    def compose(self) -> ComposeResult:
        yield VerticalScroll(Static(self._text))
        yield Static(format_keys([("↑↓", "scroll"), ("esc", "back")]))


def format_keys(keys: Iterable[tuple[str, str]]) -> Text:
    """Format a line of keys, each with what it does."""
    line = Text()
    for key, action in keys:
        line.append(f" {key}", "bold blue")
        line.append(f" {action} ")
    return line


class TabScreen(Screen[None]):
    """A screen around one tab. Subclasses set `tab`, and fill the other parts in `redraw`."""

    DEFAULT_CSS = """
    TabScreen #title, TabScreen #tabs, TabScreen #status, TabScreen #keys {
        height: 1; text-wrap: nowrap; text-overflow: ellipsis
    }
    TabScreen #title { background: $foreground; color: $background; text-style: bold }
    TabScreen #picture { text-wrap: nowrap; text-overflow: clip }
    TabScreen #body { height: 1fr; border-top: solid $foreground 30% }
    TabScreen VisibleLines { height: 1fr; width: 1fr; text-wrap: nowrap }
    TabScreen #details { height: 5; padding: 0 1; border-top: solid $foreground 30% }
    TabScreen.wide #body { layout: horizontal }
    TabScreen.wide #details { height: 1fr; width: 35%; border-top: none; border-left: solid $foreground 30% }
    """
    BINDINGS: ClassVar[list[BindingType]] = [
        bind("down,j,full_stop", "move(1)", "next line", key_display="↓ j ."),
        bind("up,k,comma", "move(-1)", "previous line", key_display="↑ k ,"),
        bind("pagedown", "page(1)", "next page"),
        bind("pageup", "page(-1)", "previous page"),
        bind("home", "end(-1)", "first line"),
        bind("end", "end(1)", "last line"),
        bind("space", "details", "all details of the line"),
        bind("slash", "filter", "filter", key_display="/"),
        bind("escape", "back", "drop the filter, or go back", key_display="esc"),
        bind("t", "app.toggle_dark", "theme"),
        bind("question_mark", "help", "keys and filters", key_display="?"),
        bind("q,ctrl+c", "app.quit", "quit", key_display="q"),
    ]
    FILTERS: ClassVar[tuple[tuple[str, str], ...]] = ()
    tab: Tab
    typed: str | None = None
    """The text in the filter box; None while it is closed."""
    _selected_before_filter: int | None = None
    """A half-typed filter often hides everything, so the selected item is remembered while the box is open."""

    def compose(self) -> ComposeResult:
        yield Static(id="title")
        yield Static(id="tabs")
        yield Static(id="picture")
        yield Container(VisibleLines(self), Static(id="details"), id="body")
        yield Static(id="status")
        yield Static(id="keys")

    def on_resize(self) -> None:
        self.set_class(self.app.size.width >= WIDE, "wide")
        self.redraw()

    def fill(self, part: str, *lines: Text) -> None:
        """Replace the content of a part of the screen; without lines, it takes no room."""
        widget = self.query_one(f"#{part}", Static)
        widget.update(Text("\n").join(lines))
        widget.display = bool(lines)

    def say(self, message: str) -> None:
        """Show a message until the next key."""
        self.fill("status", Text(f" {sanitize(message, PARAGRAPH_LIMIT)}", "yellow"))

    def redraw(self) -> None:
        """Show the present state."""
        tab = self.tab
        place = f" {format_number(min(tab.cursor + 1, len(tab.kept)))} of {format_number(len(tab.kept))}"
        hidden = f"   {sanitize(tab.filter)} hides {format_number(tab.total - len(tab.kept))}" if tab.filter else ""
        self.fill("status", Text.assemble((place, "dim"), hidden))
        self.fill("details", format_details(tab.current))
        self.query_one(VisibleLines).refresh()

    def action_move(self, step: int) -> None:
        self.tab.move(self.tab.cursor + step)
        self.redraw()

    def action_page(self, direction: int) -> None:
        self.action_move(direction * max(1, self.query_one(VisibleLines).size.height - 1))

    def action_end(self, direction: int) -> None:
        self.action_move(direction * self.tab.total)

    def action_details(self) -> None:
        self.app.push_screen(TextScreen(format_details(self.tab.current)))

    def action_filter(self) -> None:
        self.typed = self.tab.filter
        self._selected_before_filter = self.tab.number
        self.edit_filter("", "")

    def edit_filter(self, key: str, text: str) -> None:
        """Take a key, or the text that was typed or pasted, while the filter box is open."""
        typed = self.typed or ""
        if key == "backspace":
            typed = typed[:-1]
        elif key in ("ctrl+u", "escape", "ctrl+c"):
            typed = ""
        else:
            typed += text
        is_valid = self.apply_filter(typed)
        if is_valid and key in ("enter", "escape", "ctrl+c"):
            self.typed = None
            return
        self.typed = typed
        room = self.size.width - 4  # the prompt and the cursor need the rest
        self.fill("keys", Text.assemble((" /", "bold blue"), sanitize(typed[-room:]), "█"))

    def apply_filter(self, text: str) -> bool:
        """Filter the tab. If the filter is not valid, say why, keep the last result, and return False."""
        near = None if self.typed is None else self._selected_before_filter
        try:
            self.tab.apply(text.strip(), near)
        except UsageError as error:
            self.say(str(error))
            return False
        self.redraw()
        return True

    def action_back(self) -> None:
        if self.tab.filter:
            self.apply_filter("")
        else:
            self.go_back()

    def go_back(self) -> None:
        """Return to the screen before this one, if there is one."""
        if isinstance(self.app.screen_stack[-2], TabScreen):
            self.app.pop_screen()

    def action_help(self) -> None:
        lines = [Text("Keys", "bold")]
        for binding in (*self.BINDINGS, *TabScreen.BINDINGS):
            if isinstance(binding, Binding) and binding.description:
                key = binding.key_display or binding.key
                lines.append(format_keys([(key.ljust(10), binding.description)]))
        lines.append(Text("\nFilters: all words must match, | is or, ! is not", "bold"))
        for example, meaning in self.FILTERS:
            lines.append(format_keys([(example.ljust(30), meaning)]))
        self.app.push_screen(TextScreen(Text("\n").join(lines)))
