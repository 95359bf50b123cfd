//! Compares three places for results in RocksDB. The crate's documentation has the figures.
//!
//! Memtables, levels and files have a fortieth of a node's sizes. So a million records make a tree as
//! deep as that of a node with 40 million. Linux only.
#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a benchmark")]

use rand::rngs::Xoshiro256PlusPlus as Rng;
use rand::{RngExt as _, SeedableRng as _};
use rocksdb::{BlockBasedOptions, DB, DBCompressionType, Options, WriteBatch};
use rustix::time::{ClockId, clock_gettime};
use tenure_rocksdb as _;

const RECORDS: u32 = 1_000_000;
const BATCH: u32 = 2000;
const SCALED_MIB: u32 = 1024 * 1024 / 40;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Layout {
    /// Each result is compressed alone, in a blob file.
    Blobs,
    /// Results are in the blocks of the tables that are sorted by name.
    ByName,
    /// Names point into a second family, which is sorted by deadline.
    ByDeadline,
}

fn options(layout: Layout, family: &str) -> Options {
    let (mut options, mut table) = (Options::default(), BlockBasedOptions::default());
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    options.set_atomic_flush(true);
    options.set_compression_type(DBCompressionType::Lz4);
    options.set_write_buffer_size(92 * SCALED_MIB as usize);
    options.set_max_bytes_for_level_base((2 * 92 * SCALED_MIB).into());
    options.set_max_bytes_for_level_multiplier(6.0);
    options.set_target_file_size_base((32 * SCALED_MIB).into());
    options.set_enable_blob_files(layout == Layout::Blobs);
    options.set_min_blob_size(128);
    options.set_blob_compression_type(DBCompressionType::Lz4);
    if family == "names" {
        table.set_bloom_filter(10.0, false);
    }
    if family != "names" || layout == Layout::ByName {
        table.set_block_size(16 * 1024);
    }
    options.set_block_based_table_factory(&table);
    options
}

fn json(rng: &mut Rng) -> Vec<u8> {
    let (id, customer): (u64, u64) = (rng.random(), rng.random());
    let [total, card, sku, price] = [(); 4].map(|()| rng.random_range(1000..9999));
    let text = format!(
        r#"{{"id":"inv_{id:x}","kind":"invoice","state":"settled","total_cents":{total},"currency":"GBP",
"issued":"2027-03-01T09:30:00.{sku}Z","account":{{"id":"acct_{customer:x}","country":"GB","verified":true}},
"instrument":{{"network":"mastercard","ending":"{card}","wallet":null,"authenticated":true}},
"lines":[{{"product":"P-{sku}","count":1,"price_cents":{price},"vat_percent":20,"coupons":[]}}],
"delivery":{{"service":"next_day","parcel":null,"leave_with_neighbour":false}},"sandbox":false,
"links":{{"receipt":null,"dispute":null}},"labels":{{}},"cancelled":false}}"#
    );
    text.into_bytes()
}

fn random(rng: &mut Rng) -> Vec<u8> {
    rng.random::<[u8; 256]>().into()
}

/// Microseconds of CPU time, bytes written and read calls of `work`, for each record.
fn cost(work: impl FnOnce()) -> [f64; 3] {
    let now = || {
        let io = std::fs::read_to_string("/proc/self/io").unwrap();
        let field = |name| io.lines().find_map(|line| line.strip_prefix(name)?.parse().ok());
        let cpu = std::time::Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap();
        (cpu.as_secs_f64() * 1e6, field("wchar: ").unwrap_or(0.0), field("syscr: ").unwrap_or(0.0))
    };
    let before = now();
    work();
    let after = now();
    [after.0 - before.0, after.1 - before.1, after.2 - before.2].map(|it| it / f64::from(RECORDS))
}

fn measure(layout: Layout, kind: &str, result: fn(&mut Rng) -> Vec<u8>) {
    let (dir, mut rng) = (tempfile::tempdir().unwrap(), Rng::seed_from_u64(1));
    let families = ["names", "deadlines"];
    let each = families.map(|family| (family, options(layout, family)));
    let db = DB::open_cf_with_opts(&options(layout, ""), dir.path(), each).unwrap();
    let [names, deadlines] = families.map(|family| db.cf_handle(family).unwrap());
    let [cpu, written, _] = cost(|| {
        for first in (0..RECORDS).step_by(BATCH as usize) {
            let mut batch = WriteBatch::default();
            for number in first..first + BATCH {
                let name = format!("payments{:032x}", rng.random::<u128>());
                let deadline = u64::from(number).to_be_bytes();
                let record = [deadline.repeat(4), vec![0; 60], result(&mut rng)].concat();
                let (by_name, by_deadline) = match layout {
                    Layout::ByDeadline => (deadline.to_vec(), record),
                    Layout::Blobs | Layout::ByName => (record, Vec::new()),
                };
                batch.put_cf(deadlines, [&deadline, name.as_bytes()].concat(), by_deadline);
                batch.put_cf(names, name, by_name);
            }
            db.write_without_wal(batch).unwrap();
            // A backlog would make compactions cheaper than they are at a steady rate.
            db.wait_for_compact(&Default::default()).unwrap();
        }
    });
    let [scan, _, reads] = cost(|| {
        for entry in db.iterator_cf(names, rocksdb::IteratorMode::Start) {
            let (name, value) = entry.unwrap();
            if layout == Layout::ByDeadline {
                db.get_pinned_cf(deadlines, [value, name].concat()).unwrap().unwrap();
            }
        }
    });
    let files = std::fs::read_dir(dir.path()).unwrap().map(Result::unwrap);
    let data = files.filter(|file| file.path().extension().is_some());
    let size = data.map(|file| file.metadata().unwrap().len()).sum::<u64>() / u64::from(RECORDS);
    println!("| {kind} | {layout:?} | {size} | {written:.0} | {cpu:.1} | {reads:.2} | {scan:.1} |");
}

fn main() {
    println!("| result | layout | bytes | bytes written | CPU us | scan: reads | scan: CPU us |");
    for layout in [Layout::Blobs, Layout::ByName, Layout::ByDeadline] {
        measure(layout, "JSON", json);
        measure(layout, "random", random);
    }
}
