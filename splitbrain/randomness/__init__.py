"""Everything random, derived from one seed: named streams, recorded choices."""
