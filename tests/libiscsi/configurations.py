"""The LUNs that together let every test of `iscsi-test-cu` run, which test runs on which, and what no target can pass."""

from __future__ import annotations

import fnmatch
from dataclasses import dataclass

from harness.model import MIB, Account, Device

_SIZE = 100 * MIB


@dataclass(frozen=True)
class Configuration:
    """A LUN, how the program reaches it, and which tests it is for."""

    name: str
    #: What is special about it, for people.
    about: str
    device: Device
    #: Patterns of tests that need just this, and run on no other LUN but those that name them, too.
    needs: tuple[str, ...] = ()
    #: Patterns of tests that run here besides.
    also: tuple[str, ...] = ()
    lun_read_only: bool = False
    account: Account | None = None
    #: Portals; each is a URL of the program.
    portals: int = 1
    #: Equal LUNs that share the tests, so that several run at once.
    lanes: int = 1
    #: Milliseconds that each operation of its disk takes.
    delay: int = 0


#: Tests whose answers follow from the size of a block.
_BY_BLOCK = (
    "CompareAndWrite.[!I]*", "GetLBAStatus.*", "OrWrite.*", "Read1[06].*", "ReadCapacity*", "Unmap.*", "Verify16.*",
    "Write1[06].*", "WriteSame16.[SBCW]*", "WriteVerify16.*", "iSCSIResiduals.*16*",
)  # fmt: skip

#: The first one has all tests that no other one is needed for.
CONFIGURATIONS = (
    Configuration("thin", "100 MiB, thin, 8 logical blocks in a physical one", Device("thin", _SIZE), lanes=4),
    Configuration(
        "slow",
        "a slow disk, so that SANITIZE takes a few seconds",
        Device("slow", 16 * MIB, kind="block"),
        needs=("Sanitize.Reset",),
        delay=150,
    ),
    Configuration(
        "encrypted",
        "encrypted, so that its key can be erased",
        Device("encrypted", 16 * MIB, more={"encrypt": None}),
        needs=("Sanitize.[!R]*", "Sanitize.Readonly", "Sanitize.Reservations"),
        also=("Read10.*", "Write10.*", "Unmap.*", "CompareAndWrite.[!I]*"),
    ),
    Configuration(
        "paths",
        "reached over two portals",
        Device("paths", _SIZE),
        needs=("MultipathIO.*",),
        also=("ProutPreempt.*", "ProutReserve.*", "Reserve6.2Initiators"),
        portals=2,
    ),
    Configuration(
        "removable",
        "removable medium",
        Device("removable", _SIZE, removable=True),
        needs=("PreventAllow.*", "StartStopUnit.*", "NoMedia.*"),
        also=("Mandatory.*",),
    ),
    Configuration(
        "flat",
        "reports no physical block size",
        Device("flat", _SIZE, physical_blocks=False),
        needs=("GetLBAStatus.UnmapSingle",),
        also=("GetLBAStatus.*", "Unmap.*"),
    ),
    Configuration("blocks-4096", "blocks of 4096 bytes", Device("large", _SIZE, block_size=4096), also=_BY_BLOCK),
    Configuration(
        "spc-3",
        "reports SPC-3, without 32-byte commands",
        Device("older", _SIZE, more={"spc3": True}),
        # The program keeps sixteen bytes of what it is told of a CDB, and of longer ones nothing.
        needs=("ExtendedCopy.ValidTgtDescr", "ReportSupportedOpcodes.OneCommand"),
        also=("ExtendedCopy.*", "Inquiry.*", "Mandatory.*"),
    ),
    Configuration(
        "preallocated",
        "thick provisioning",
        Device("preallocated", 16 * MIB, thin=False),
        also=("Sanitize.Overwrite", "ReadCapacity16.*", "Write10.*", "WriteSame*.UnmapVPD"),
    ),
    Configuration(
        "read-only",
        "no initiator may write",
        Device("fixed", _SIZE),
        needs=("ReadOnly.*",),
        also=("Mandatory.*",),
        lun_read_only=True,
    ),
    Configuration(
        "chap",
        "requires CHAP, with a user name that looks like a number",
        Device("guarded", _SIZE),
        also=("Inquiry.*", "Mandatory.*", "Read10.*", "iSCSITMF.AbortTaskSimpleAsync"),
        account=Account("0x636f6e666f726d", "a-secret-of-20-bytes"),
    ),
)


@dataclass(frozen=True)
class Impossible:
    """Why no right target passes a test."""

    #: What the program says each time; anything else is a failure of the target.
    says: str
    proof: str


#: Tests that are run all the same, to see that they fail for this reason alone.
IMPOSSIBLE = {
    "iSCSITMF.LUNResetSimpleAsync": Impossible(
        "reconnect_succeeded,1",
        "It asserts on `reconnect_succeeded` right after it has queued the LOGICAL UNIT RESET, before a byte of it is "
        "sent. The variable is 0 from the start, and only the callback that gets the target's response sets it. No "
        "response can be there before the request, so the assertion fails whatever the target does. (RFC 7143, 11.6: "
        "a response answers a request.) Later releases of the program have moved the line into the callback.",
    ),
    "WriteSame10.UnmapUntilEnd": Impossible(
        "Blocks did not read back",
        "It sends a block of FFh bytes with UNMAP 1, and wants the blocks to read as zeros afterwards. A block may be "
        "unmapped in place of being written only where it then reads as what was sent (SBC-3, 5.43: WRITE SAME with "
        "the UNMAP bit), so a right target writes FFh. Its twin for WRITE SAME(16) clears the block first, and passes.",
    ),
}


def planned(tests: list[str]) -> dict[str, list[str]]:
    """Configuration -> its tests, in the program's order."""

    def among(test: str, patterns: tuple[str, ...]) -> bool:
        return any(fnmatch.fnmatchcase(test, pattern) for pattern in patterns)

    first, *others = CONFIGURATIONS
    plan = {first.name: [test for test in tests if not any(among(test, other.needs) for other in others)]}
    for other in others:
        plan[other.name] = [test for test in tests if among(test, (*other.needs, *other.also))]
    return plan
