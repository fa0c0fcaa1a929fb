"""Terminal output during and after a test."""
