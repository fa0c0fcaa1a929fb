"""Shows stored runs in the terminal, for `splitbrain show`. Only `app.py` and `frame.py` need Textual.

| file | holds |
|---|---|
| `loaded.py` | one run in memory |
| `filters.py` | the filter grammars of the run's HTML report and of the index |
| `tabs.py` | what each tab lists, and the details of each line |
| `timeline.py` | the window in time, with a row for each node and client |
| `frame.py` | the layout that all screens share, and a list that draws only its visible lines |
| `app.py` | the screens and their keys |
"""
