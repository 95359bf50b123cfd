"""``manage.py finish_payments``."""

import contextlib
from typing import Any

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.core.management.base import BaseCommand, CommandError
from django.urls import get_resolver

from tenure.checkout import PaymentsUnfinished
from tenure.django import checkout, middleware
from tenure.threads.client import Client


class Command(BaseCommand):
    help = (
        "Refunds each charge that has had no order for 10 minutes, or places the order if its "
        "checkout has order=. Run it every few minutes, with access to the cluster."
    )

    def add_arguments(self, parser: Any) -> None:
        about = "a service that runs these checkouts, besides that in the settings (repeatable)"
        parser.add_argument("--service", action="append", default=[], help=about)

    def handle(self, *_: object, **options: Any) -> None:
        # Loading the URLs imports the views, and with them their checkouts.
        if not (get_resolver().url_patterns and checkout._checkouts):
            raise CommandError("ROOT_URLCONF has no view with a tenure.django.checkout.Checkout")
        given = middleware._imported(getattr(settings, middleware.SETTING, {}).get("client"))
        failures = []
        with contextlib.nullcontext(given) if given else Client() as client:
            for name, one in checkout._checkouts.items():
                try:
                    count = one.finish(client, *options["service"])
                except (PaymentsUnfinished, ImproperlyConfigured) as error:
                    failures.append(f"{name}: {error}")
                else:
                    if options["verbosity"]:
                        self.stdout.write(f"{name}: open payments checked: {count}")
        if failures:
            raise CommandError("\n".join(failures))
