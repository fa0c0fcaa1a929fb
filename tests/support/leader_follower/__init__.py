"""Parts of the leader-follower store, set up for tests."""
