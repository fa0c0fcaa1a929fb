"""What all checkers share: their protocol, their budget, their wording, and the code that runs them."""
