"""The page about health and capacity."""

from manual import pages


def test_health(site):
    # The result must not depend on how full the test machine's disk is.
    options = "size=1T,mode=700,uid=sanctum-san,gid=sanctum-san"
    site.host("san1").check(f"mount -t tmpfs -o {options} data /var/lib/sanctum/san")
    site.follow(pages.commands("san", "Set up the SAN"))
    printed = "".join(site.follow(pages.commands("health")).values())
    for text in ("ok: all checks pass", '"status": "ok"', "SANCTUM OK", "/var/lib/sanctum/san"):
        assert text in printed
