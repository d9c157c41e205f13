//! Checks for performance cliffs: no hard keys may cost a kernel family many more instructions than ordinary
//! keys do. `tests/hard-keys.txt` records the exact counts.

use super::counts::Work;
use super::hard_keys::Keys;
use std::fs::File;
use std::io::{Read, Seek, Write};
use std::{env, iter};

const RECORD: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/hard-keys.txt");
const HEAD: &str = "# family | call | keys | instructions of the busiest block | their ratio to the call's first line | bytes read";

/// Collects the instruction counts of one family.
pub(super) struct Cliffs {
    family: &'static str,
    /// The maximum ratio of the instructions for hard keys to the instructions for ordinary keys.
    promised: f64,
    lines: Vec<String>,
    broken: Vec<String>,
}

impl Cliffs {
    pub(super) const fn of(family: &'static str, promised: f64) -> Self {
        Self { family, promised, lines: Vec::new(), broken: Vec::new() }
    }

    /// Measures `work` for the `usual` keys and for all hard keys. `call` names the call in the record.
    pub(super) fn count(&mut self, call: &str, usual: Keys, work: impl Fn(Keys) -> Work) {
        let mut of_usual = None;
        for keys in iter::once(usual).chain(Keys::hard()) {
            let Work { busiest, read, stages, .. } = work(keys);
            let ratio = busiest / *of_usual.get_or_insert(busiest);
            let line = format!("{} | {call} | {} | {busiest} | {ratio:.2} | {read}", self.family, keys.name);
            if ratio > self.promised {
                self.broken.push(format!("{line}, by {stages:?}"));
            }
            self.lines.push(line);
        }
    }

    /// Panics if a ratio exceeds the limit, or if the counts differ from the record. `BLESS=1` updates the
    /// record.
    pub(super) fn judge(self) {
        if env::var_os("BLESS").is_some() {
            self.renew_record();
        }
        assert!(self.broken.is_empty(), "more than {} times:\n{}", self.promised, self.broken.join("\n"));
        let record = locked(File::open(RECORD).unwrap()).1;
        let recorded = Vec::from_iter(record.lines().filter(|line| family_of(line) == self.family));
        let changed = iter::zip(&self.lines, &recorded).find(|(now, before)| now != *before);
        assert!(
            changed.is_none() && self.lines.len() == recorded.len(),
            "`BLESS=1` accepts the new counts. The first change, and its record: {changed:#?}"
        );
    }

    fn renew_record(&self) {
        let (mut file, record) = locked(File::options().read(true).write(true).open(RECORD).unwrap());
        let of_others = record.lines().filter(|&line| line != HEAD && family_of(line) != self.family);
        let mut lines = Vec::from_iter(of_others.chain(self.lines.iter().map(String::as_str)));
        lines.sort_by_key(|line| family_of(line));
        file.set_len(0).and_then(|()| file.rewind()).unwrap();
        writeln!(file, "{HEAD}\n{}", lines.join("\n")).unwrap();
    }
}

fn family_of(line: &str) -> &str {
    line.split(" | ").next().unwrap_or_default()
}

/// The file with a lock, and its text. The tests of the families run side by side.
fn locked(mut file: File) -> (File, String) {
    let mut text = String::new();
    file.lock().and_then(|()| file.read_to_string(&mut text)).unwrap();
    (file, text)
}
