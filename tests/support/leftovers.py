"""`splitbrain cleanup --on local` as a function."""

from splitbrain.harness.environments.cleaning import clean_local
from splitbrain.interfaces.environment_kind import CleanupRequest


def remove_leftovers(run_id: str | None = None, *, everything: bool = False) -> list[str]:
    """Undo what the undo logs list, and return the lines that `cleanup` would print for it."""
    return list(clean_local(CleanupRequest(run_id=run_id, everything=everything, images=False, options={})))
