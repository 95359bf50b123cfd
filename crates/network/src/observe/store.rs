//! The metrics of the stored records.

use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use tenure_storage::StateStats;

pub(super) fn register(stats: &StateStats, r: &mut Registry) {
    let mut gauge = |name, value: u64, help| r.register(name, help, ConstGauge::new(value));
    gauge("records", stats.records, "Stored records; an estimate until the lease index is built");
    if let Some((all, expired)) = stats.leases {
        gauge("leases_in_progress", all, "Records in progress; absent until their index is built");
        gauge(
            "leases_expired",
            expired,
            "Records in progress whose lease has expired; absent until their index is built",
        );
    }
    gauge("state_disk_bytes", stats.disk_bytes, "Size of the state and its snapshot on disk");
    gauge(
        "state_live_bytes",
        stats.live_bytes,
        "Estimated size of the stored records on disk, without those still in memtables",
    );
    let debt = stats.compaction_debt_bytes;
    gauge("compaction_debt_bytes", debt, "Bytes pending compaction");
    let help = "Records read from disk after a cache miss";
    r.register("cache_misses", help, ConstCounter::new(stats.cache_misses));
    let help = "Time that apply was stalled by disk writes";
    r.register("write_stall_seconds", help, ConstCounter::new(stats.stall_seconds));
}
