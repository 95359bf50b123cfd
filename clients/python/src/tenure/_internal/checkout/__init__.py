"""The checkout: a quote, a charge and an order, and the job that finishes abandoned payments."""
