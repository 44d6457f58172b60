"""Adding hosts to a cluster by their tokens."""

from concurrent.futures import ThreadPoolExecutor, wait

from cluster.clustered import sanctum, status, token
from cluster.site import CLUSTER, site
from harness.runner import case

#: Twice the time that members allow each other for a connection.
STALL_SECONDS = 4


@case(seconds=120)
def test_creation_waits_for_a_witness_that_stalls(context):
    with site(context) as place, ThreadPoolExecutor() as pool:
        place.start_san()
        place.start_nodes()
        first, other = place.nodes
        members = [f"--node={token(other, 'join')}", f"--witness={token(place.san, 'witness')}"]
        create = ["cluster", "create", "--name=site", f"--address={CLUSTER}/24", "--yes", *members]
        place.san.freeze()
        creation = pool.submit(sanctum, first, *create)
        finished = wait([creation], STALL_SECONDS).done
        place.san.thaw()
        creation.result()
        assert not finished
        assert {node["name"] for node in status(first)["nodes"]} == {first.label, other.label}
