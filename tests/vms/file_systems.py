"""A disk with ext4, XFS, NTFS and LVM, and with two damaged file systems."""

from __future__ import annotations

import subprocess
from pathlib import Path

from harness.model import MIB

#: Each has `etc/hosts` with its own name, `etc/` with ODD_NAME, and `filler`.
VOLUMES = ("sda1", "sda2", "sda3", "files-root")
ODD_NAME = "Büro 'a' \"b\" | $(c) #1.txt"

#: Runs in a mount namespace of its own. The arguments are the disk, a directory, the MiB of filler, and the odd name.
_BUILD = r"""set -e
disk=$1 filler=$3 odd=$4 size=$(($3 + 320)) loop=
cd "$2"; mkdir mnt
trap '[ -z "$loop" ] || losetup -d $loop' EXIT
attach() { [ -z "$loop" ] || losetup -d $loop; loop=; loop=$(losetup -f --show -o $1M --sizelimit $2M "$disk"); }
fill() {
    mount -t $2 $loop mnt; mkdir mnt/etc mnt/many
    printf $1 >mnt/etc/hosts; printf odd >"mnt/etc/$odd"; ln -s /etc mnt/link; (cd mnt/many; touch $(seq 600))
    head -c $3M /dev/urandom >mnt/filler; sha256sum <mnt/filler >$1.sum; umount mnt
}
printf 'label: gpt\n,%sM\n,%sM\n,%sM\n,%sM\n,16M\n,16M\n' $size $size $size $size | sfdisk -q "$disk"
attach 1 $size; mkfs.ext4 -q -L 'my data' $loop; fill sda1 ext4 $filler
attach $((1 + size)) $size; mkfs.xfs -q $loop; fill sda2 xfs $filler
attach $((1 + 2 * size)) $size; mkntfs -qQ $loop 2>/dev/null; fill sda3 ntfs-3g $filler
attach $((1 + 3 * size)) $size
offline="-qq --driverloaded n --nolocking --autobackup n --devices $loop --config backup/archive=0"
vgcreate $offline files $loop; lvcreate $offline -an -Zn -l 100%FREE -n root files
attach $((2 + 3 * size)) $((size - 4)); mkfs.ext4 -q $loop; fill files-root ext4 $filler
attach $((1 + 4 * size)) 16; mkfs.ext4 -q $loop; debugfs -w -R 'clri <2>' $loop
attach $((17 + 4 * size)) 16; mkfs.ext4 -q -O ^dir_index $loop; fill sda6 ext4 1
debugfs -w -R 'zap_block -f /many -p 65 1' $loop
sync "$disk"
"""


def size(filler: int) -> int:
    return (4 * (filler + 320) + 40) * MIB


def build(disk: Path, scratch: Path, filler: int) -> None:
    """`sda5` cannot be mounted, and the folder `many` of `sda6` has a damaged block. `VOLUME.sum` is the filler's hash."""
    with disk.open("ab") as file:
        file.truncate(size(filler))
    words = ["unshare", "--mount", "sh", "-c", _BUILD, "sh", str(disk), str(scratch), str(filler), ODD_NAME]
    done = subprocess.run(words, capture_output=True, text=True, timeout=600, check=False)
    assert done.returncode == 0, done.stderr
