"""This member among the others: who they are, who leads, who comes, leaves or differs."""
