"""The layout that the screens share: title, tabs, picture, a list beside or above its details, filter, keys."""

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

from splitbrain.harness.base import output
from splitbrain.harness.base.errors import UsageError
from splitbrain.reports.text import format_number, sanitize
from splitbrain.reports.viewer.tabs import Tab, format_details

WIDE: Final = 112
"""From this many columns on, the details stand beside the list."""
bind: Final = partial(Binding, priority=True)
"""Textual finishes such a binding before it reads the next key. Other keys queue up in the widgets, and when they come
in one burst, as over SSH, the text of a filter would reach the screen before the `/` has opened the box."""


class VisibleLines(Widget):
    """The visible lines of a tab. Textual's own tables hold every row, which is too slow for a long history."""

    def __init__(self, frame: TabScreen) -> None:
        super().__init__()
        self._frame = frame
        self._top = 0

    def render(self) -> Text:
        tab = self._frame.tab
        width = self.size.width
        lines = [Text(f" {tab.heading}", "dim")] if tab.heading else []
        height = max(1, self.size.height - len(lines))
        if not self._top - 1 <= tab.cursor <= self._top + height:  # a jump: show what is around its target
            self._top = tab.cursor - height // 2
        self._top = max(0, tab.cursor - height + 1, min(self._top, tab.cursor, len(tab.kept) - height))
        for place, number in enumerate(tab.kept[self._top : self._top + height], self._top):
            item = tab.make_item(int(number))
            mark, style = ("›", f"{item.style} not dim reverse") if place == tab.cursor else (" ", item.style)
            lines.append(Text(mark + sanitize(item.text, 1000), style.strip()))
        for line in lines:
            line.truncate(width, overflow="ellipsis", pad=True)
        return Text("\n").join(lines)

    def on_click(self, event: events.Click) -> None:
        tab = self._frame.tab
        self._frame.action_move(self._top + event.y - bool(tab.heading) - tab.cursor)

    def on_mouse_scroll_down(self) -> None:
        self._frame.action_move(1)

    def on_mouse_scroll_up(self) -> None:
        self._frame.action_move(-1)


class Sheet(ModalScreen[None]):
    """Text over the whole screen: all keys, long details, or a comparison."""

    DEFAULT_CSS = "Sheet { background: $background; padding: 0 1 }"
    BINDINGS: ClassVar[list[BindingType]] = [bind("escape,q,question_mark,space,enter", "app.pop_screen")]

    def __init__(self, text: Text) -> None:
        super().__init__()
        self._text = text
        text.plain = output.lines(text.plain)

    def compose(self) -> ComposeResult:
        yield VerticalScroll(Static(self._text))
        yield Static(format_keys([("↑↓", "scroll"), ("esc", "back")]))


def format_keys(keys: Iterable[tuple[str, str]]) -> Text:
    """A line of keys, each with what it does."""
    return Text.assemble(*(part for key, does in keys for part in ((f" {key}", "bold blue"), f" {does} ")))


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

    def compose(self) -> ComposeResult:
        yield from (Static(id=name) for name in ("title", "tabs", "picture"))
        yield Container(VisibleLines(self), Static(id="details"), id="body")
        yield from (Static(id=name) for name in ("status", "keys"))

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
        self.fill("status", Text(f" {sanitize(message, 1000)}", "yellow"))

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
        self.app.push_screen(Sheet(format_details(self.tab.current)))

    def action_filter(self) -> None:
        # A half-typed filter often hides everything, so the selected item is remembered here.
        self.typed, self._selected = self.tab.filter, self.tab.number
        self.edit_filter("", "")

    def edit_filter(self, key: str, text: str) -> None:
        """Take a key, or the text that was typed or pasted, while the filter box is open."""
        typed = self.typed or ""
        typed = {"backspace": typed[:-1], "ctrl+u": "", "escape": "", "ctrl+c": ""}.get(key, typed + text)
        is_done = self.apply_filter(typed) and key in ("enter", "escape", "ctrl+c")
        self.typed = None if is_done else typed
        if not is_done:
            self.fill("keys", Text.assemble((" /", "bold blue"), sanitize(typed[4 - self.size.width :]), "█"))

    def apply_filter(self, text: str) -> bool:
        """Filter the tab. If the filter is not valid, say why, keep the last result, and return False."""
        try:
            self.tab.apply(text.strip(), None if self.typed is None else self._selected)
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
        bindings = [
            one for one in (*self.BINDINGS, *TabScreen.BINDINGS) if isinstance(one, Binding) and one.description
        ]
        lines = [Text("Keys", "bold")]
        lines += [format_keys([(f"{one.key_display or one.key:<10}", one.description)]) for one in bindings]
        lines += [Text("\nFilters: all words must match, | is or, ! is not", "bold")]
        lines += [format_keys([(f"{example:<30}", meaning)]) for example, meaning in self.FILTERS]
        self.app.push_screen(Sheet(Text("\n").join(lines)))
