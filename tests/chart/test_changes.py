"""Changes to a running release: its CA, its volumes, and a rollback of its teams."""

from control_plane import NEW_KEY
from workstation import UPGRADE, Workstation, calls, example_file, manual, steps

GIVE_CLIENTS_THE_CA = "cp ca.crt next.crt; mv next.crt client.crt"


def test_no_call_fails_while_the_ca_is_replaced_and_the_volumes_grow(desk: Workstation) -> None:
    desk.run(f"{manual('Install')} --wait-for-jobs")
    desk.connect()
    desk.voters(3)
    desk.run("cp ca.crt old.crt; tenure cert ca --replaces ca.crt --out early")
    desk.run("kubectl create secret generic early --from-file=early")
    assert "must trust both CAs" in desk.hook("tls.caSecret=early")
    assert "must include" in desk.hook("replicas=3 --set-file tls.trustedCAs=early/ca.crt")
    desk.run(GIVE_CLIENTS_THE_CA)
    with calls(desk, "--ca client.crt"):
        for step in steps("Replace the CA"):
            desk.run(f"{step}{GIVE_CLIENTS_THE_CA}")
        pod = desk.kubelet.pod("tenure-2")
        desk.run(manual("Enlarge the volumes"))
        assert desk.kubelet.pod("tenure-2") is pod
    desk.voters(3)
    assert "certificate" in desk.refused('"$TENURE_BIN" cluster status --ca old.crt')
    desk.run(manual("Backups"))


def test_cert_manager_changes_to_another_issuer(desk: Workstation) -> None:
    def issue(name: str) -> None:
        """As cert-manager does for a new `issuerRef`."""
        spec = desk.get("certificates/tenure", "apis/cert-manager.io/v1")["spec"]
        assert spec["issuerRef"] == {"name": name}
        names = ",".join([f"URI:{spec['uris'][0]}", *(f"DNS:{it}" for it in spec["dnsNames"])])
        desk.run(
            f"openssl req -x509 {NEW_KEY} -subj /CN=node -CA {name}.crt -CAkey {name}.key"
            f" -keyout tls.key -out tls.crt -addext 'subjectAltName={names}'"
            " -addext extendedKeyUsage=serverAuth,clientAuth -addext basicConstraints=CA:FALSE\n"
            "kubectl create secret generic tenure-tls --dry-run=client -o yaml"
            f" --from-file=tls.crt,tls.key,ca.crt={name}.crt | kubectl apply -f -"
        )

    for ca in ("old", "new"):
        desk.run(f"openssl req -x509 {NEW_KEY} -subj /CN={ca} -keyout {ca}.key -out {ca}.crt")
    values = "image.repository=tenure,backup.enabled=false,tls.issuerRef.name=old"
    desk.run(f"helm install tenure ./chart --set {values}")
    issue("old")
    desk.connect()
    desk.voters(3)
    desk.run("cat old.crt new.crt > ca.crt")
    desk.run(GIVE_CLIENTS_THE_CA)
    with calls(desk, "--ca client.crt"):
        desk.run(f"{UPGRADE} --set-file tls.trustedCAs=ca.crt --wait")
        desk.run(f"{UPGRADE} --set tls.issuerRef.name=new")
        issue("new")
        desk.run("for verb in restart status; do kubectl rollout $verb statefulset/tenure; done")
        desk.run(f"{UPGRADE} --set tls.trustedCAs= --wait")
    desk.run("cp new.crt ca.crt")
    desk.voters(3)


def test_an_upgrade_keeps_a_leaked_secret_out_and_a_rollback_restores_quotas(
    desk: Workstation,
) -> None:
    def declare(records: int) -> None:
        quota = f'[[quota]]\nscope = "payments/*"\nrecords = {records}\n'
        (desk.folder / "teams.toml").write_text(quota + example_file("Declare teams"))

    def limit() -> object:
        return desk.tenure("quota list")["quotas"][0]["records"]

    desk.run(f"{manual('Install')} --set replicas=1,backup.enabled=false")
    desk.connect()
    declare(1000)
    desk.run(manual("Declare teams"))
    desk.run("tenure credential rotate payments --overlap 0s --out new.credential")
    declare(1)
    desk.run(f"{UPGRADE} --set-file apply.file=teams.toml --wait")
    assert limit() == 1
    desk.refused("tenure quota list --credential-file payments.credential")
    desk.run("tenure quota list --credential-file new.credential")

    desk.run("kubectl delete secret payments; helm rollback tenure --wait")
    assert limit() == 1000
    assert "credential payments is skipped" in desk.log("tenure-apply-rollback")
