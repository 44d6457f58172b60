"""A node under systemd moves its roles before it powers off."""

from cluster.clustered import add_disk, peek, sanctum
from cluster.site import ROLE
from harness import wait
from harness.runner import case
from units.node import SLOW, guest_node


@case(seconds=1800)
def test_poweroff_moves_the_roles_first(context):
    with guest_node(context) as (place, guest):
        (other,) = place.nodes
        add_disk(place, "data", "--format", "ext4")
        web = ("web", f"--ip={ROLE}/24", "--disk=data", "--mount=/mnt/data", "--prefer=guest")
        sanctum(other, "cluster", "role", "add", *web, seconds=SLOW)

        def runs_on(name):
            view = peek(other)
            web = next(role for role in view["roles"] if role["name"] == "web")
            return view if (web.get("node"), web["state"]) == (name, "online") else None

        wait.until("the role runs in the guest", lambda: runs_on("guest"), SLOW, step=0.5)
        guest.run("echo not synced >/mnt/data/last").good()
        guest.send("systemctl poweroff")
        view = wait.until("the role moves", lambda: runs_on(other.label), SLOW, step=0.1)
        assert "down" not in [node["state"] for node in view["nodes"]], "the role failed over instead"
        assert other.run(["cat", "/mnt/data/last"]).stdout == "not synced\n"
        guest.process.wait(SLOW)
