//! Reads the counters of the host and of VMs, and turns two readings into rates.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use api::history::UsagePoint;
use node::guests::{VmUsage, is_guest_tap};
use procfs::{Current as _, CurrentSI as _, KernelStats, Meminfo, ProcResult};
use san_config::info::DeviceInfo;

use super::limits;

/// The unit of `/proc/diskstats`, whatever a disk's block size is.
const SECTOR_BYTES: u64 = 512;

/// Totals since the host or the VM started, and the current memory usage.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counters {
    /// The QEMU process of a VM. Counters of different processes are not comparable.
    pid: i32,
    cpus: usize,
    cpu_ticks: u64,
    io_wait_ticks: u64,
    memory_used: u64,
    memory_total: u64,
    received: u64,
    sent: u64,
    read: u64,
    written: u64,
    iscsi_read: u64,
    iscsi_written: u64,
    iscsi_reads: u64,
    iscsi_writes: u64,
}

/// Counters at one time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reading {
    pub(super) at: Instant,
    /// Time since 1970. It dates a sample, but rates do not depend on it.
    pub(super) clock: Duration,
    pub(super) counters: Counters,
}

impl Reading {
    /// The average usage between two readings, dated halfway between them.
    pub(super) fn since(&self, before: &Self) -> Option<UsagePoint> {
        let (new, old) = (&self.counters, &before.counters);
        let elapsed = self.at.saturating_duration_since(before.at);
        if new.pid != old.pid || elapsed.is_zero() || elapsed > limits::SAMPLE_INTERVAL_MAX {
            return None;
        }
        let seconds = elapsed.as_secs_f32();
        // A total falls when a NIC, disk or device is removed.
        let rate = |new: u64, old: u64| new.saturating_sub(old) as f32 / seconds;
        let ticks = procfs::ticks_per_second() as f32 * new.cpus.max(1) as f32;
        let percent = |new, old| (100.0 * rate(new, old) / ticks).min(100.0);
        Some(UsagePoint {
            time: self.clock.saturating_sub(elapsed / 2).as_secs(),
            seconds,
            cpu: percent(new.cpu_ticks, old.cpu_ticks),
            io_wait: percent(new.io_wait_ticks, old.io_wait_ticks),
            memory_used: new.memory_used as f32,
            memory_total: new.memory_total as f32,
            network_received: rate(new.received, old.received),
            network_sent: rate(new.sent, old.sent),
            disk_read: rate(new.read, old.read),
            disk_written: rate(new.written, old.written),
            iscsi_read: rate(new.iscsi_read, old.iscsi_read),
            iscsi_written: rate(new.iscsi_written, old.iscsi_written),
            iscsi_read_iops: rate(new.iscsi_reads, old.iscsi_reads),
            iscsi_write_iops: rate(new.iscsi_writes, old.iscsi_writes),
        })
    }
}

pub(super) fn of_vm(vm: &VmUsage) -> Counters {
    Counters {
        pid: vm.pid,
        cpus: vm.cpus.into(),
        cpu_ticks: vm.cpu_ticks,
        memory_used: vm.memory_used,
        memory_total: vm.memory_total,
        received: vm.received,
        sent: vm.sent,
        read: vm.read,
        written: vm.written,
        ..Counters::default()
    }
}

/// Reads only world-readable files in `/proc` and `/sys`, none of which waits for a disk.
pub(super) fn of_host(devices: &[DeviceInfo]) -> ProcResult<Counters> {
    let (kernel, memory) = (KernelStats::current()?, Meminfo::current()?);
    let cpu = &kernel.total;
    let interrupts = cpu.irq.unwrap_or(0) + cpu.softirq.unwrap_or(0);
    let available = memory.mem_available.unwrap_or(memory.mem_free);
    let mut counters = Counters {
        cpus: kernel.cpu_time.len(),
        // User time includes the time in guests.
        cpu_ticks: cpu.user + cpu.nice + cpu.system + interrupts,
        io_wait_ticks: cpu.iowait.unwrap_or(0),
        memory_used: memory.mem_total.saturating_sub(available),
        memory_total: memory.mem_total,
        ..Counters::default()
    };
    let sys = Path::new("/sys");
    let interfaces = procfs::net::dev_status().unwrap_or_default();
    for name in nics(sys, interfaces.keys().map(String::as_str)) {
        counters.received += interfaces[name].recv_bytes;
        counters.sent += interfaces[name].sent_bytes;
    }
    let disks = procfs::diskstats().unwrap_or_default();
    for disk in disks.iter().filter(|disk| is_disk(sys, &disk.name)) {
        counters.read += disk.sectors_read * SECTOR_BYTES;
        counters.written += disk.sectors_written * SECTOR_BYTES;
    }
    for device in devices {
        counters.iscsi_read += device.counters.bytes_read;
        counters.iscsi_written += device.counters.bytes_written;
        counters.iscsi_reads += device.counters.reads;
        counters.iscsi_writes += device.counters.writes;
    }
    Ok(counters)
}

/// The physical NICs: bonds, VLANs and bridges would count the same traffic again. A container has only virtual NICs.
pub(super) fn nics<'a>(sys: &Path, names: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    let has = |name: &str, entry| sys.join("class/net").join(name).join(entry).exists();
    let external = names.filter(|name| *name != "lo" && !is_guest_tap(name));
    let (physical, mut others): (Vec<_>, Vec<_>) = external.partition(|name| has(name, "device"));
    if !physical.is_empty() {
        return physical;
    }
    others.retain(|name| !has(name, "bridge"));
    others
}

/// Excludes partitions, RAID, LVM, loop devices and the hidden paths of NVMe disks, which count the same I/O again.
pub(super) fn is_disk(sys: &Path, name: &str) -> bool {
    let disk = sys.join("block").join(name.replace('/', "!"));
    let is_hidden = || fs::read(disk.join("hidden")).is_ok_and(|flag| flag.starts_with(b"1"));
    disk.join("device").exists() && !is_hidden()
}
