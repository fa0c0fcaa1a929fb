"""Parts of the practice store, set up for tests."""
