"""The soak test: real fleets under random commands and faults. docs/testing.md describes it."""
