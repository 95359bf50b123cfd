"""The manual's deployment in three regions, with the .deb under a real systemd."""

import json

from manual import NEW, blocks, eventually, machines
from test_deb import FIRST_SITE, install


def test_deploy_three_regions_and_lose_one() -> None:
    start, create, call = blocks("regions.md", "Deploy three regions")
    with machines() as operator:
        install(operator, NEW, FIRST_SITE)
        printed = operator.run(start)
        assert all(
            line.strip() in printed for line in (create.splitlines()[-1], call.splitlines()[0])
        )
        operator.run(create)
        operator.profile = "".join(create.splitlines(keepends=True)[:2])
        first = operator.run(call).splitlines()[0]

        def regions() -> dict[str | None, str]:
            code, status = operator.attempt("tenure -o json cluster status")
            members = json.loads(status)["members"] if code == 0 else []
            # A member has no region until the leader has heard from it.
            return {member.get("region"): member["role"] for member in members}

        wanted = {"eu": "leader", "us": "voter", "ap": "voter"}
        eventually("the leader is in the preferred region", lambda: regions() == wanted)
        operator.run(f"{operator.script} poweroff {operator.folder} 1")
        assert operator.run(call).splitlines()[0] == first
        operator.run(call.replace("first", "second"))
