"""The PostgreSQL example of docs/cluster.md, with Debian's package and its systemd unit."""

from cluster.clustered import add_disk, sanctum
from cluster.manual import command
from cluster.site import ROLE
from harness import programs
from harness.model import MIB
from harness.runner import case
from units.node import SLOW, guest_node


@case(seconds=1800)
def test_postgresql_runs_on_the_disk_of_its_role(context):
    with guest_node(context, "postgresql") as (place, guest):
        (other,) = place.nodes
        add_disk(place, "data", "--format", "ext4", size=256 * MIB)
        # The other node has no systemd.
        sanctum(other, "cluster", "node", "drain", other.label, seconds=SLOW)
        first = command("sanctum cluster role add db --ip 10.0.1.50/24 --disk data --mount /srv/data")
        # An unoptimized build in an emulated guest is too slow to keep the lease of an address.
        address = "" if programs.directory().name == "debug" else f"--ip {ROLE}/24"
        for line in (
            first,
            command("pg_createcluster"),
            command("sanctum cluster role stop db"),
            command("sanctum cluster role remove db"),
            command(f"{first} --unit"),
        ):
            guest.run(line.replace("--ip 10.0.1.50/24", address), 2 * SLOW).good()
        guest.until("pg_isready -h 10.88.1.50 -p 5433", SLOW)
        query = "cd / && runuser -u postgres -- psql -p 5433 -Atc 'show data_directory'"
        assert guest.run(query, SLOW).good().strip() == "/srv/data/db"
        guest.run("sanctum cluster role stop db", SLOW).good()
        guest.run("! pg_isready -p 5433 && ! test -e /srv/data/db").good()
