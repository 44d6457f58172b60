//! Resource usage of the VMs that run on this host.

use std::collections::HashMap;
use std::time::Duration;

use futures_util::future::join_all;
use procfs::net::DeviceStatus;
use procfs::process::Process;
use qmp::stats::QueryBlockStats;
use tokio::time::timeout;

use crate::host::{Host, Shared};
use crate::machine::Guest;
use crate::moves::guest;

/// Counters of a VM since its QEMU process started.
#[derive(Clone, Debug, Default)]
pub struct VmUsage {
    /// UUID of the VM.
    pub uuid: String,
    /// ID of the QEMU process.
    pub pid: i32,
    /// Number of vCPUs.
    pub cpus: u16,
    /// CPU time in clock ticks.
    pub cpu_ticks: u64,
    /// Resident memory in bytes.
    pub memory_used: u64,
    /// Assigned memory in bytes.
    pub memory_total: u64,
    /// Bytes that the guest received.
    pub received: u64,
    /// Bytes that the guest sent.
    pub sent: u64,
    /// Bytes that the guest read.
    pub read: u64,
    /// Bytes that the guest wrote.
    pub written: u64,
}

impl Host {
    /// Measures all running VMs. A VM whose QEMU does not respond within `limit` is left out.
    #[boxed::future]
    pub async fn vm_usage(&self, limit: Duration) -> Vec<VmUsage> {
        let records = self.0.records.all();
        let interfaces = procfs::net::dev_status().unwrap_or_default();
        let mut requests = Vec::new();
        for record in records.iter().filter(|record| record.runs) {
            if let Ok(vm) = guest(&record.orders) {
                requests.push(timeout(limit, measure(&self.0, vm, &interfaces)));
            }
        }
        let results = join_all(requests).await;
        results.into_iter().flatten().flatten().collect()
    }
}

async fn measure(
    host: &Shared,
    vm: Guest<'_>,
    interfaces: &HashMap<String, DeviceStatus>,
) -> Option<VmUsage> {
    let qemu = host.family(vm.place).first();
    let pid = qemu.filter(|qemu| qemu.is_alive())?.pid;
    let stat = Process::new(pid).ok()?.stat().ok()?;
    let mut usage = VmUsage {
        uuid: vm.machine.identity.clone(),
        pid,
        cpus: vm.machine.processors,
        cpu_ticks: stat.utime + stat.stime,
        memory_used: stat.rss * procfs::page_size(),
        memory_total: u64::from(vm.machine.memory) << 20,
        ..VmUsage::default()
    };
    for nic in &vm.machine.cards {
        if let Some(tap) = interfaces.get(&vm.tap(nic.number)) {
            // A tap device counts from the host's side.
            usage.received += tap.sent_bytes;
            usage.sent += tap.recv_bytes;
        }
    }
    let _turn = host.asking.acquire(vm.place).await.ok()?;
    let mut monitor = vm.monitor(host, vm.for_people(host)).await.ok()?;
    for drive in monitor.ask(&QueryBlockStats {}).await.ok()? {
        usage.read = usage.read.saturating_add(drive.stats.rd_bytes);
        usage.written = usage.written.saturating_add(drive.stats.wr_bytes);
    }
    Some(usage)
}
