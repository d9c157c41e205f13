//! A table as JSON. `tests/fixtures` has a file of each version, which every later library must open.

use super::table::Entry;
use super::{Class, Scope, Table};
use core::ops::RangeInclusive;
use miniserde::json::{self, Number, Value};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

const VERSION: u64 = 1;

/// Why a table was not loaded or saved. The file is as it was.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TableError {
    /// The system refused.
    #[error("the tuning table {} cannot be read or written: {source}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The system's answer.
        source: io::Error,
    },
    /// The file is no table.
    #[error("the tuning table {} is damaged: {reason}; delete it and tune again", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// A later library has written it.
    #[error("the tuning table {} has version {found}, and this library reads versions up to {supported}", path.display())]
    NewerVersion {
        /// The file.
        path: PathBuf,
        /// Its version.
        found: u64,
        /// The newest that this library reads.
        supported: u64,
    },
}

/// A [`TableError`] without its path.
#[derive(Debug)]
pub(super) enum Fault {
    Damaged(String),
    Version(u64),
}

impl Table {
    /// Reads a file that [`save`](Self::save) has written.
    ///
    /// # Errors
    ///
    /// [`TableError`]; a missing file is [`TableError::Io`].
    pub fn load(path: impl AsRef<Path>) -> Result<Self, TableError> {
        let path = path.as_ref().to_owned();
        match fs::read(&path).map(|bytes| parse(&bytes)) {
            Ok(Ok(table)) => Ok(table),
            Ok(Err(Fault::Damaged(reason))) => Err(TableError::Damaged { path, reason }),
            Ok(Err(Fault::Version(found))) => {
                Err(TableError::NewerVersion { path, found, supported: VERSION })
            }
            Err(source) => Err(TableError::Io { path, source }),
        }
    }

    /// Adds the entries to those of a file, which is made if it is missing. Of two for the same class, GPU
    /// and device code, this table's stays.
    ///
    /// Several processes may save to one file, and read it meanwhile: writers take turns by a lock on
    /// `PATH.lock`, and replace the file in one step.
    ///
    /// # Errors
    ///
    /// [`TableError`]. A file that cannot be loaded is not replaced.
    pub fn save(&self, path: impl AsRef<Path>) -> Result<(), TableError> {
        // A link is followed, and not replaced.
        let path = &fs::canonicalize(&path).unwrap_or_else(|_| path.as_ref().to_owned());
        let failed = |source| TableError::Io { path: path.clone(), source };
        let lock = File::create(path.with_added_extension("lock")).map_err(failed)?;
        lock.lock().map_err(failed)?;
        let mut all = match Self::load(path) {
            Err(TableError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => Self::new(),
            all => all?,
        };
        self.entries.iter().for_each(|entry| all.put(entry.clone()));
        let next = path.with_added_extension("next");
        let mut file = File::create(&next).map_err(failed)?;
        file.write_all(text(&all).as_bytes())
            .and_then(|()| file.sync_all())
            .and_then(|()| fs::rename(&next, path))
            .map_err(failed)
    }
}

/// A line for each entry, so that two tables can be compared.
fn text(table: &Table) -> String {
    let line = |Entry { scope: Scope { gpu, multiprocessors, modules, class }, variant }: &Entry| {
        let [rows, length, k] =
            [&class.rows, &class.length, &class.k].map(|range| [*range.start(), *range.end()]);
        let fields: [(_, &dyn miniserde::Serialize); 11] = [
            ("gpu", gpu),
            ("multiprocessors", multiprocessors),
            ("modules", modules),
            ("key_bits", &class.key_bits),
            ("rows", &rows),
            ("length", &length),
            ("k", &k),
            ("order", &class.order),
            ("lengths", &class.lengths),
            ("options", &class.options),
            ("candidate", variant),
        ];
        format!("\n  {}", json::to_string(&BTreeMap::from(fields)))
    };
    format!(
        "{{\"version\": {VERSION}, \"entries\": [{}\n]}}\n",
        Vec::from_iter(table.entries.iter().map(line)).join(",")
    )
}

pub(super) fn parse(bytes: &[u8]) -> Result<Table, Fault> {
    let file = str::from_utf8(bytes).ok().and_then(|text| json::from_str::<Value>(text).ok());
    let file = file.ok_or_else(|| Fault::Damaged("it is not JSON".into()))?;
    match field(&file, "version", |version| number(version).filter(|&version| version > 0))
        .map_err(Fault::Damaged)?
    {
        VERSION => {}
        newer => return Err(Fault::Version(newer)),
    }
    let entries = field(&file, "entries", array).map_err(Fault::Damaged)?.iter().zip(1..);
    let entries = entries.map(|(value, nth)| {
        entry(value).map_err(|reason| Fault::Damaged(format!("in entry {nth}, {reason}")))
    });
    Ok(Table { entries: entries.collect::<Result<_, _>>()? })
}

fn field<'v, T>(object: &'v Value, name: &str, read: impl Fn(&'v Value) -> Option<T>) -> Result<T, String> {
    let value = if let Value::Object(fields) = object { fields.get(name) } else { None };
    value.and_then(read).ok_or_else(|| format!("`{name}` is missing or has a wrong value"))
}

const fn number(value: &Value) -> Option<u64> {
    if let Value::Number(Number::U64(number)) = value { Some(*number) } else { None }
}

fn array(value: &Value) -> Option<&[Value]> {
    if let Value::Array(values) = value { Some(values) } else { None }
}

fn entry(value: &Value) -> Result<Entry, String> {
    fn string(value: &Value) -> Option<String> {
        if let Value::String(text) = value { Some(text.clone()) } else { None }
    }
    fn range(value: &Value) -> Option<RangeInclusive<u64>> {
        let [least, most] = array(value)? else { return None };
        Some(number(least)?..=number(most)?).filter(|range| !range.is_empty())
    }
    let class = Class {
        key_bits: field(value, "key_bits", number)?,
        rows: field(value, "rows", range)?,
        length: field(value, "length", range)?,
        k: field(value, "k", range)?,
        order: field(value, "order", string)?,
        lengths: field(value, "lengths", string)?,
        options: field(value, "options", |options| array(options)?.iter().map(string).collect())?,
    };
    let scope = Scope {
        gpu: field(value, "gpu", string)?,
        multiprocessors: field(value, "multiprocessors", number)?,
        modules: field(value, "modules", string)?,
        class,
    };
    Ok(Entry { scope, variant: field(value, "candidate", string)? })
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: &str = include_str!("../../../tests/fixtures/tuning-1.json");

    #[test]
    fn a_file_of_version_1_opens() {
        let table = parse(FIRST.as_bytes()).unwrap();
        let seen = |Entry { scope: Scope { gpu, multiprocessors, modules, class }, variant }: &Entry| {
            format!("{gpu} {multiprocessors} {modules}: {class}: {variant}")
        };
        assert_eq!(
            Vec::from_iter(table.entries.iter().map(seen)),
            [
                "NVIDIA H200 132 0123456789abcdef: 32-bit keys, rows 33..=64, length 65537..=131072 (on_device), k 1025..=2048, unsorted, \
                 mapped_indices: serving-cluster-t1024-w2",
                "NVIDIA A100-SXM4-80GB 108 0123456789abcdef: 16-bit keys, rows 513..=1024, length 2049..=4096 (known), k 1..=1, sorted: block",
            ]
        );
        assert_eq!(parse(text(&table).as_bytes()).unwrap(), table);
    }

    #[test]
    fn the_table_that_ships_opens() {
        parse(include_bytes!("../../../tuning/h200.json")).unwrap();
    }

    #[test]
    fn a_file_that_is_no_table_is_named_and_kept() {
        let folder = std::env::temp_dir().join(format!("cluster-topk-{}", std::process::id()));
        let file = folder.join("table.json");
        fs::create_dir_all(&folder).unwrap();
        assert!(matches!(Table::load(&file), Err(TableError::Io { .. })));
        for (damaged, why) in [
            (String::new(), "is damaged: it is not JSON"),
            (FIRST[..100].into(), "is damaged: it is not JSON"),
            ("[]".into(), "is damaged: `version`"),
            (FIRST.replace("[513,1024]", "[1024,513]"), "is damaged: in entry 2, `rows`"),
            (FIRST.replace(":132", ":-1"), "is damaged: in entry 1, `multiprocessors`"),
            (FIRST.replace("\"version\": 1", "\"version\": 2"), "has version 2"),
        ] {
            fs::write(&file, &damaged).unwrap();
            for error in [Table::load(&file).unwrap_err(), Table::new().save(&file).unwrap_err()] {
                assert!(error.to_string().contains(&format!("table.json {why}")), "{error}");
            }
            assert_eq!(fs::read_to_string(&file).unwrap(), damaged);
        }
        fs::remove_dir_all(folder).unwrap();
    }
}
