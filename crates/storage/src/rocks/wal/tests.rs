use std::io::Cursor;
use std::ops::Range;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{Rng as _, RngExt, SeedableRng};

use super::*;
use crate::disk::{Batch, Disk as _, Durability, Family, Layout};
use crate::rocks::RocksDisk;

mod cases;

/// A log file that RocksDB wrote, and where each of its records ends.
fn written(values: impl IntoIterator<Item = Vec<u8>>) -> (Vec<u8>, Vec<usize>) {
    let (path, disk) = (tempfile::tempdir().unwrap(), RocksDisk::new(1000));
    let db = disk.open(path.path(), Layout::Log).unwrap();
    let file = newest(path.path()).unwrap().unwrap();
    let mut ends = vec![0];
    for (number, value) in values.into_iter().enumerate() {
        let mut batch = Batch::default();
        batch.put(Family::Logs, number.to_be_bytes(), value);
        db.write(batch, Durability::Buffered).unwrap();
        ends.push(usize::try_from(fs::metadata(&file).unwrap().len()).unwrap());
    }
    (fs::read(file).unwrap(), ends)
}

fn records(rng: &mut Xoshiro256PlusPlus, count: usize) -> (Vec<u8>, Vec<usize>) {
    written((0..count).map(|number| {
        let most = if number % 20 == 0 { 100_000 } else { 3000 };
        let mut value = vec![0; rng.random_range(0..most)];
        rng.fill_bytes(&mut value);
        value
    }))
}

#[test]
fn the_check_for_a_first_record_reads_no_further_block() {
    let (wal, ends) = written([vec![7; BLOCK], vec![7; 10 * BLOCK]]);
    let mut whole = Cursor::new(&wal);
    assert!(IntactRecords::exist(&mut whole).unwrap());
    assert_eq!(whole.position(), 2 * BLOCK as u64);
    assert!(!IntactRecords::exist(&mut Cursor::new(&wal[..ends[1] - 1])).unwrap());
}

/// Log files that end with zeros, and the range of each one's last record. That record begins or ends
/// at each offset near the end of a sector or a block, and consists mostly of zeros.
fn before_zeros() -> impl Iterator<Item = (Vec<u8>, Range<usize>)> {
    const LENGTH: usize = 2 * SECTOR + 10;
    let overhead = |value: usize| written([vec![1; value]]).1[1] - value;
    let last: Vec<u8> = (overhead(LENGTH)..LENGTH).map(|at| u8::from(at % 100 == 0)).collect();
    [SECTOR, BLOCK - 2 * SECTOR, BLOCK].into_iter().flat_map(move |boundary| {
        let (last, overhead) = (last.clone(), overhead(boundary - 100));
        (boundary - 12..=boundary).map(move |start| {
            let (mut wal, ends) = written([vec![1; start - overhead], last.clone()]);
            assert_eq!(ends[1], start);
            wal.resize(ends[2].next_multiple_of(4096) + 4096, 0);
            (wal, start..ends[2])
        })
    })
}

/// The file without some sectors of its last record.
fn lose(wal: &[u8], start: usize, sectors: impl IntoIterator<Item = usize>) -> Vec<u8> {
    let mut image = wal.to_vec();
    for sector in sectors {
        let end = ((sector + 1) * SECTOR).min(image.len());
        image[(sector * SECTOR).max(start)..end].fill(0);
    }
    image
}

fn unsynced_from(wal: &[u8]) -> Option<usize> {
    let tail = Tail::of(&mut Cursor::new(wal), true).unwrap();
    // A record that has lost all its sectors leaves only zeros.
    let is_lost = tail.is_blank() && tail.at < tail.bytes.len();
    (is_lost || tail.verdict() == Verdict::Torn).then(|| usize::try_from(tail.whole.end).unwrap())
}

#[test]
fn a_damaged_length_is_refused_and_a_file_that_ends_early_is_not() {
    let (wal, ends) = records(&mut Xoshiro256PlusPlus::seed_from_u64(1), 12);
    let check = |image: &[u8]| {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("000004.log"), image).unwrap();
        check_headers(dir.path())
    };
    for start in &ends[..12] {
        let mut image = wal.clone();
        image[start + 5] ^= 0x80;
        assert!(check(&image).is_err(), "the length of the record at {start}");
        for kept in [0, 3, HEADER, 20] {
            check(&wal[..start + kept]).unwrap();
        }
    }
    let mut image = wal.clone();
    image[ends[10]..][..HEADER].fill(0);
    assert!(check(&image).is_err(), "a header of zeros before a synced record");
}

#[test]
fn a_record_with_missing_sectors_is_cut_off_and_a_damaged_one_is_not() {
    let mut split_headers = 0;
    for seed in 0..20 {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let (wal, ends) = records(&mut rng, 100);
        assert_eq!(unsynced_from(&wal), None);
        for record in ends.windows(2) {
            let (start, wal) = (record[0], &wal[..record[1]]);
            let at = format!("seed {seed}, record at {start}");
            let sectors: Vec<usize> = (start / SECTOR..wal.len().div_ceil(SECTOR)).collect();
            let some = sectors.iter().copied().filter(|_| rng.random_bool(0.5)).collect();
            let (first, last) = (sectors[0], sectors[sectors.len() - 1]);
            for lost in [vec![first], vec![last], some] {
                let image = lose(wal, start, lost.iter().copied());
                let is_torn = image != wal;
                assert_eq!(unsynced_from(&image), is_torn.then_some(start), "{at}: {lost:?}");
            }
            split_headers += usize::from((first + 1) * SECTOR < start + TYPE);
            let mut image = wal.to_vec();
            image[rng.random_range(start + HEADER..wal.len())] ^= 1 << rng.random_range(0..8);
            assert_eq!(unsynced_from(&image), None, "{at}: a flipped bit");
        }
        // Bytes in a payload that look like records: an empty one, and two of another file.
        let (start, mut image) = (ends[99], wal.clone());
        image.truncate(start);
        image.extend([0; 2 * SECTOR]);
        for body in [&[][..], &[0; 12], &[0xee; 12]] {
            let mut record = vec![FULL];
            record.extend(body);
            image.extend(checksum(&record));
            image.extend([u8::try_from(body.len()).unwrap(), 0]);
            image.extend(record);
        }
        assert_eq!(unsynced_from(&image), Some(start), "seed {seed}: payloads are no records");
        let damaged = lose(&wal, ends[50], ends[50] / SECTOR..ends[51] / SECTOR);
        assert_eq!(unsynced_from(&damaged), None, "there is a record after it");
    }
    assert!(split_headers > 5, "{split_headers} headers in two sectors prove nothing");
}

/// Whether a node would start, with only the records before `start`.
fn is_repaired(image: &[u8], start: usize) -> bool {
    unsynced_from(image) == Some(start)
}

#[test]
fn no_flipped_bit_makes_a_record_before_zeros_look_unsynced() {
    for (mut wal, record) in before_zeros() {
        assert!(Tail::of(&mut Cursor::new(&wal), true).unwrap().is_blank());
        for at in record.clone() {
            let is_at_edge = (at + 16) % SECTOR < 40 || wal[at] != 0;
            for bit in if is_at_edge { 0..8 } else { 0..1 } {
                wal[at] ^= 1 << bit;
                assert_ne!(unsynced_from(&wal), Some(record.start), "{record:?}: {at}, bit {bit}");
                wal[at] ^= 1 << bit;
            }
        }
    }
}

#[test]
fn a_record_before_zeros_is_cut_off_whichever_sectors_are_missing() {
    for (wal, record) in before_zeros() {
        let sectors = record.start / SECTOR..record.end.div_ceil(SECTOR);
        for subset in 1..1 << sectors.len() {
            let lost = sectors.clone().filter(|it| subset >> (it - sectors.start) & 1 == 1);
            let image = lose(&wal, record.start, lost);
            assert!(image == wal || is_repaired(&image, record.start), "{record:?}: {subset:b}");
        }
    }
}

#[test]
fn a_write_over_zeros_is_cut_off_wherever_it_stopped() {
    for (mut wal, record) in before_zeros() {
        for at in record.clone().rev() {
            wal[at] = 0;
            assert!(is_repaired(&wal, record.start), "{record:?}: stopped at {at}");
        }
    }
}

#[test]
fn zeros_at_the_end_of_a_record_that_extended_the_file_are_damage() {
    let (mut wal, ends) = written([vec![1; 100]]);
    wal[ends[1] - 10..].fill(0);
    assert_eq!(unsynced_from(&wal), None);
}

#[test]
fn a_damaged_length_before_a_torn_record_is_not_cut_off() {
    let (wal, ends) = written([vec![1; 100], vec![1; 2000]]);
    let mut image = lose(&wal, ends[1], [1]);
    image[5] ^= 4;
    assert_eq!(unsynced_from(&image), None);
}
