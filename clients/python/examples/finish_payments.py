"""Finishes abandoned payments. Run it every few minutes, with the environment of checkout.py."""

from checkout_steps import checkout

from tenure import Client

with Client() as client:
    checkout.finish(client, "shop")
