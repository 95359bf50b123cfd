//! One test for each row of [`CASES`], in its order.

use super::*;
use crate::rocks::wal::verdict::CASES;

const LOG: bool = true;
const MANIFEST: bool = false;
/// The offset of the high byte of the length in a header.
const LENGTH: usize = 5;

/// The row and the verdict for a file of two records and some zeros, after a `change`. That gets the
/// range of the last record.
fn case(is_log: bool, change: impl FnOnce(&mut [u8], Range<usize>)) -> (usize, Verdict) {
    let (mut file, ends) = written([vec![1; 100], vec![1; 1800]]);
    file.resize(8192, 0);
    change(&mut file, ends[1]..ends[2]);
    let tail = Tail::of(&mut Cursor::new(file), is_log).unwrap();
    let row = CASES.iter().position(|(signs, _)| signs.iter().all(|sign| tail.shows(*sign)));
    (row.unwrap(), tail.verdict())
}

#[test]
fn zeros_after_the_last_record_are_no_damage() {
    assert_eq!(case(LOG, |_, _| {}), (0, Verdict::Intact));
}

#[test]
fn the_type_of_a_reused_file_is_damage() {
    assert_eq!(case(LOG, |file, last| file[last.start + TYPE] ^= 4), (1, Verdict::Damaged));
}

#[test]
fn a_broken_record_within_a_log_is_damage() {
    assert_eq!(case(LOG, |file, _| file[50] ^= 1), (2, Verdict::Damaged));
}

#[test]
fn a_length_that_hides_the_rest_of_a_manifest_is_damage() {
    assert_eq!(case(MANIFEST, |file, _| file[LENGTH] ^= 0x40), (3, Verdict::Damaged));
}

#[test]
fn a_broken_record_within_a_manifest_is_not_cut_off() {
    assert_eq!(case(MANIFEST, |file, _| file[50] ^= 1), (4, Verdict::LeftToRocksDb));
}

#[test]
fn a_length_that_hides_the_last_record_is_damage() {
    assert_eq!(case(LOG, |file, last| file[last.start + LENGTH] ^= 0x40), (5, Verdict::Damaged));
}

#[test]
fn a_record_whose_damaged_length_leads_into_zeros_is_not_cut_off() {
    let found = case(LOG, |file, last| file[last.start + LENGTH] ^= 0x10);
    assert_eq!(found, (6, Verdict::LeftToRocksDb));
}

#[test]
fn a_last_record_without_a_sector_is_torn() {
    for kind in [LOG, MANIFEST] {
        assert_eq!(case(kind, |file, _| file[SECTOR..2 * SECTOR].fill(0)), (7, Verdict::Torn));
    }
}

#[test]
fn a_last_record_without_its_end_is_torn_only_in_a_log() {
    assert_eq!(case(LOG, |file, last| file[last.end - 1] = 0), (8, Verdict::Torn));
    assert_eq!(case(MANIFEST, |file, last| file[last.end - 1] = 0).1, Verdict::LeftToRocksDb);
}

#[test]
fn a_last_record_with_a_flipped_bit_is_not_cut_off() {
    assert_eq!(case(LOG, |file, last| file[last.end - 1] ^= 1), (9, Verdict::LeftToRocksDb));
}
