"""A virtual machine as a role: it starts, moves while it runs, and starts elsewhere when its node loses its power."""

from __future__ import annotations


from cluster import efi
from cluster.clustered import add_disk, ask, is_whole, role, sanctum
from cluster.guests import BRIDGE, SAID, Counter, add_machine, definition, form_for_machines, owner, there_is
from cluster.machine import Machine
from cluster.site import site
from harness import programs, wait
from harness.model import MIB
from harness.runner import Context, case, expect, expect_equal

#: Users of virtual machines are numbers from here on.
_FIRST_USER = 0x7000_0000


def _users(node: Machine) -> set[int]:
    """Whom the QEMUs of a node run as."""
    script = "for one in /proc/[0-9]*; do grep -q ^qemu-system $one/comm && grep ^Uid: $one/status; done; true"
    lines = node.run(["sh", "-c", script]).stdout.splitlines()
    return {int(user) for line in lines for user in line.split()[1:]}


@case(seconds=300)
def test_a_machine_is_a_role(context: Context) -> None:
    """Started, moved while it runs, and started elsewhere after a loss of power: it counts on from where it was."""
    with site(context, bridge=BRIDGE) as place:
        place.start_san()
        place.start_nodes()
        form_for_machines(place)
        add_disk(place, "guest")
        with Counter(place, "guest") as counter:
            add_machine(place, "guest", definition("guest"))
            counter.goes_on()
            users = _users(owner(place, "guest"))
            expect(len(users) == 1 and min(users) >= _FIRST_USER, f"QEMU runs as {users}")
            pauses = []
            for _ in range(3):
                first, counter.longest = owner(place, "guest"), 0.0
                sanctum(place.nodes[0], "cluster", "role", "move", "guest")
                expect(owner(place, "guest") is not first, "it has not moved")
                counter.goes_on()
                expect_equal(counter.starts, 1, "starts of a guest that moves while it runs")
                pauses.append(counter.longest * 1000)
            context.note(f"moved three times: no number for {max(pauses):.0f} ms at most")
            wait.until("the cluster is whole", lambda: is_whole(place), 60)
            lost, counter.longest = owner(place, "guest"), 0.0
            place.power_off(lost)
            counter.goes_on(60)
            expect_equal(counter.starts, 2, "starts after a loss of power")
            context.note(f"after a loss of power it counted on within {counter.longest:.1f} s")
            survivor = next(node for node in place.nodes if node is not lost)
            expect(role(survivor, "guest")["node"] == survivor.label, "it is said to run where nothing runs")


def _is_paused_on(node: Machine) -> bool:
    machine = ask(node, "vm", "show", "guest")
    stands = machine.get("node"), machine["state"], (machine.get("guest") or {}).get("state")
    return stands == (node.label, "paused", "paused")


@case(seconds=300)
def test_a_paused_machine_moves(context: Context) -> None:
    """Away from a node that is drained, and on from there: its guest stands still until somebody resumes it, and then goes on."""
    with site(context, bridge=BRIDGE) as place:
        place.start_san()
        place.start_nodes()
        form_for_machines(place)
        add_disk(place, "guest")
        with Counter(place, "guest") as counter:
            add_machine(place, "guest", definition("guest"))
            counter.goes_on()
            first, here = place.nodes[0], owner(place, "guest")
            there = next(node for node in place.nodes if node is not here)
            sanctum(first, "vm", "pause", "guest")
            last = counter.look()
            sanctum(first, "cluster", "node", "drain", here.label)
            wait.until("it has left", lambda: _is_paused_on(there), 60, 0.1)
            expect_equal(counter.look(), last, "what a paused guest has counted to")
            sanctum(first, "cluster", "node", "resume", here.label)
            sanctum(first, "cluster", "role", "move", "guest")
            wait.until("it is back", lambda: _is_paused_on(here), 30, 0.1)
            sanctum(there, "vm", "resume", "guest")
            counter.goes_on()
            expect_equal(counter.starts, 1, "starts of a guest that was paused")


def _line(*words: str) -> list[str]:
    """The command that sits down at the machine's serial line."""
    return [str(programs.directory() / "sanctum"), "vm", "serial", "guest", *words]


@case(seconds=300)
def test_people_have_its_serial_line(context: Context) -> None:
    """From any node, one at a time; whoever has it keeps it when the machine moves, and is told when it stops."""
    with site(context, bridge=BRIDGE) as place:
        place.start_san()
        place.start_nodes()
        form_for_machines(place)
        add_disk(place, "guest")
        with Counter(place, "guest") as counter:
            add_machine(place, "guest", definition("guest"))
            counter.goes_on()
            for node in place.nodes:

                def hears(node: Machine = node) -> bool:
                    said = node.run(_line("--wait", "1"), stdin="7").stdout
                    return SAID in said and "7" in said

                # An emulated guest on a busy machine may print less than that in one second.
                wait.until(f"the guest and its echo are heard from {node.label}", hears, 60)
            first, second = place.nodes
            somebody = first.start(_line("--wait", "300"))
            wait.until("somebody hears it", lambda: SAID in somebody.output())
            refused = second.run(_line(), check=False)
            expect("the serial console of guest is in use by another client" in refused.stderr, refused.stderr)
            sanctum(first, "cluster", "role", "move", "guest")
            moved = f"Reconnected to guest on {owner(place, 'guest').label}."
            wait.until("they hear it from there", lambda: SAID in somebody.output().partition(moved)[2], 60)
            sanctum(first, "vm", "stop", "guest", seconds=90)
            expect_equal(somebody.popen.wait(60), 0, "how it ended for them")
            expect("guest was stopped." in somebody.output(), somebody.output()[-200:])


@case(seconds=300)
def test_a_machine_goes_on_from_its_memory(context: Context) -> None:
    """After a stop, and on another node, its guest knows what it was told. When that shuts down, the machine stays off."""
    with site(context) as place:
        place.start_san()
        place.start_nodes()
        form_for_machines(place)
        for node in place.nodes:
            efi.give_firmware(node)
        for name, size in {"guest": 8, "notes": 1, "memory": 160, "installer": 1}.items():
            add_disk(place, name, size=size * MIB)
        efi.install(place, "guest")
        first = place.nodes[0]

        def is_off() -> None:
            wait.until("nothing of it is left", lambda: not any(there_is(node) for node in place.nodes), 10)

        def says(letters: str, typed: str = "") -> bool:
            return letters in first.run(_line("--wait", "1"), stdin=typed, check=False).stdout

        add_machine(place, "guest", efi.DEFINITION)
        wait.until("its guest has started", lambda: says(efi.FIRST), 90)
        expect(says("7777", "7"), "it does not hear what is typed")
        sanctum(first, "vm", "stop", "guest", seconds=90)
        is_off()
        sanctum(first, "vm", "start", "guest", seconds=90)
        wait.until("it goes on", lambda: says("7777"), 30)
        for verb in ("eject", "insert"):
            sanctum(first, "vm", verb, "guest", "1")
        before = owner(place, "guest")
        sanctum(first, "vm", "move", "guest", "--saved", seconds=90)
        expect(owner(place, "guest") is not before, "it has not moved")
        wait.until("it goes on there", lambda: says("7777"), 30)
        says("", "!")
        wait.until("its role is offline", lambda: role(first, "guest")["state"] == "offline", 30)
        said = sanctum(first, "cluster", "events")
        expect("The guest shut down" in said, said)
        is_off()
