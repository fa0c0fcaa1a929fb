"""The records of what was decided: a verdict, the result of a run or a hunt, and which guarantee implies which."""
