"""The SMB example of docs/cluster.md."""

from cluster.clustered import add_disk, form, sanctum
from cluster.guests import owner
from cluster.manual import command
from cluster.site import ROLE, site
from harness.runner import case

PASSWORD = "test-only-anna"


@case(seconds=240)
def test_a_user_writes_to_a_share_and_finds_the_file_on_the_other_node(context):
    with site(context) as place:
        place.start_san()
        place.start_nodes()
        form(place)
        add_disk(place, "files", "--format", "ext4")
        add = command("sanctum cluster role add files").replace("10.0.1.51", ROLE).split()
        sanctum(place.nodes[0], *add[1:-1], place.nodes[1].label)
        for node in place.nodes:
            node.run(command("useradd").split())
        host = owner(place, "files")
        host.run(
            command("smbpasswd").replace("/run/sanctum/node", host.run_dir).split(), stdin=f"{PASSWORD}\n{PASSWORD}\n"
        )
        client = ["smbclient", f"//{ROLE}/files", "-U", f"anna%{PASSWORD}", "-c"]
        place.client.run([*client, f"mkdir folder; put {__file__} folder/copy"])
        sanctum(place.nodes[0], "cluster", "role", "move", "files")
        assert __doc__ in place.client.run([*client, "get folder/copy -"]).stdout
