//! Exports the measured use of the worker and its slots.

use std::sync::atomic::AtomicU64;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};
use squall_proto::v1;

type Cores = Gauge<f64, AtomicU64>;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct SlotLabels {
    topology: String,
    slot: u32,
}

#[derive(Clone, Default)]
pub(super) struct UsageMetrics {
    cpu: Cores,
    memory: Gauge,
    disk: Gauge,
    memory_available: Gauge,
    disk_available: Gauge,
    slot_cpu: Family<SlotLabels, Cores>,
    slot_memory: Family<SlotLabels, Gauge>,
    slot_disk: Family<SlotLabels, Gauge>,
}

impl UsageMetrics {
    pub(super) fn register(&self, worker: &mut Registry) {
        worker.register("cpu_cores", "Cores that the daemon and its slots use", self.cpu.clone());
        for (name, help, gauge) in [
            ("memory", "Proportional memory of the daemon and its slots", &self.memory),
            ("disk", "Size of the packages, and of the running slots' state and logs", &self.disk),
            ("memory_available", "Memory left on the machine or in the cgroup", &self.memory_available),
            ("disk_available", "Free space in the data directory's file system", &self.disk_available),
        ] {
            worker.register_with_unit(name, help, Unit::Bytes, gauge.clone());
        }

        worker.register("slot_cpu_cores", "Cores that a slot and its child processes use", self.slot_cpu.clone());
        for (name, help, family) in [
            ("slot_memory", "Proportional memory of a slot and its child processes", &self.slot_memory),
            ("slot_disk", "Size of a slot's state files and logs", &self.slot_disk),
        ] {
            worker.register_with_unit(name, help, Unit::Bytes, family.clone());
        }
    }

    pub(super) fn set(&self, usage: &v1::WorkerUsage, reports: &[v1::SlotReport]) {
        let bytes = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
        let total = usage.total.unwrap_or_default();
        self.cpu.set(f64::from(total.cpu_percent) / 100.0);
        self.memory.set(bytes(total.memory_bytes));
        self.disk.set(bytes(total.disk_bytes));
        self.memory_available.set(bytes(usage.memory_available_bytes));
        self.disk_available.set(bytes(usage.disk_available_bytes));

        // A slot that has stopped must lose its series.
        self.slot_cpu.clear();
        self.slot_memory.clear();
        self.slot_disk.clear();
        for report in reports {
            let Some(slot) = usage.slots.get(&report.number) else { continue };
            let labels = SlotLabels { topology: report.topology.clone(), slot: report.number };

            self.slot_cpu.get_or_create(&labels).set(f64::from(slot.cpu_percent) / 100.0);
            self.slot_memory.get_or_create(&labels).set(bytes(slot.memory_bytes));
            self.slot_disk.get_or_create(&labels).set(bytes(slot.disk_bytes));
        }
    }
}
