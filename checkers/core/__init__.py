"""Code shared by all checkers: the protocol, time limits, message formatting, and the runners."""
