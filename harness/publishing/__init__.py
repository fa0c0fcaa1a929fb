"""What a run leaves and shows: its files in the store, its record, its pages and its lines in the terminal."""
