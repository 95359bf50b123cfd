//! Compares the table with the predicates that it has replaced.

use super::*;
use crate::rocks::wal::verdict::CASES;

impl Tail {
    /// Whether the rest of the file was never synced.
    fn is_unsynced(&self) -> bool {
        let is_torn = has_unwritten_sector(&self.bytes, self.at) || self.is_interrupted();
        is_torn && !self.has_damaged_length() && !self.has_later_record()
    }

    /// Whether a write stopped within the broken fragment.
    fn is_interrupted(&self) -> bool {
        if !self.is_log || self.at >= self.bytes.len() {
            return false;
        }
        let Some((_, end)) = header(&self.bytes, self.at) else {
            return self.written <= self.at + TYPE;
        };
        // Zeros that were written ahead end at a sector. At any other length, this write has
        // extended the file, so it was complete.
        let has_extended_file = end == self.bytes.len() && end % SECTOR != 0;
        self.written < end && !has_extended_file
    }

    /// Whether the broken fragment only looks like the end of the file.
    fn hides_records(&self) -> bool {
        let fragment = self.bytes.get(self.at..).unwrap_or_default();
        let Some([.., low, high, kind]) = fragment.first_chunk::<HEADER>() else { return false };
        // Such types belong to a reused file.
        let is_recycled = *kind > LAST;
        let is_cut_short = HEADER + usize::from(u16::from_le_bytes([*low, *high])) > fragment.len();
        // In a manifest, unlike in a log file, one sync may cover several of its records.
        is_recycled
            || is_cut_short && self.has_damaged_length()
            || (self.is_log || is_cut_short) && self.has_later_record()
    }

    /// A start looked for hidden records first, and cut a record off only after that.
    fn former_verdict(&self) -> Verdict {
        match (self.hides_records(), self.is_blank(), self.is_unsynced()) {
            (true, _, _) => Verdict::Damaged,
            (false, true, _) => Verdict::Intact,
            (false, false, true) => Verdict::Torn,
            (false, false, false) => Verdict::LeftToRocksDb,
        }
    }
}

#[test]
fn generated_logs_get_the_same_verdicts() {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(1);
    let mut logs: Vec<_> =
        before_zeros().map(|(wal, last)| (wal, vec![0, last.start, last.end])).collect();
    logs.extend((0..11).map(|_| records(&mut rng, 4)));
    let mut rows = [0; CASES.len()];
    for (round, (wal, ends)) in logs.iter().cycle().take(25_000).enumerate() {
        let mut image = wal.clone();
        for _ in 0..rng.random_range(0..4) {
            let record = rng.random_range(1..=ends.len()).min(ends.len() - 1);
            let start = ends[record - 1];
            let end = if rng.random() { start + HEADER } else { ends[record] };
            let at = rng.random_range(start..end);
            match rng.random_range(0..7) {
                _ if at >= image.len() => {}
                0 => image.truncate(at),
                1 => image[at..].fill(0),
                2 => image = lose(&image, start, [at / SECTOR]),
                3 => image.resize(image.len().next_multiple_of(4096), 0),
                4 => image[at] = rng.random(),
                _ => image[at] ^= 1 << rng.random_range(0..8),
            }
        }
        for is_log in [true, false] {
            let tail = Tail::of(&mut Cursor::new(&image), is_log).unwrap();
            assert_eq!(tail.verdict(), tail.former_verdict(), "round {round}, log: {is_log}");
            let row = CASES.iter().position(|(signs, _)| signs.iter().all(|it| tail.shows(*it)));
            rows[row.unwrap()] += 1;
        }
    }
    assert!(rows.iter().all(|count| *count >= 50), "a row is hardly reached: {rows:?}");
}
