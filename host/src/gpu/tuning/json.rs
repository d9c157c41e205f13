//! A table as JSON. `tests/fixtures` has a file of each version, which every later library must open.
//!
//! | version | what is new in an entry |
//! | --- | --- |
//! | 1 | |
//! | 2 | `path` and `untried`; `variant`, which may be null, in place of `candidate`; the lengths `at_most_k` |

use super::table::TableEntry;
use super::{CallClass, EntryScope, Table};
use core::ops::RangeInclusive;
use miniserde::Deserialize;
use miniserde::json::{self, Value};
use std::collections::BTreeMap;

pub(super) const VERSION: u64 = 2;

/// Why a text is not read.
#[derive(Debug)]
pub(super) enum ParseError {
    Damaged(String),
    NewerVersion(u64),
}

/// A line for each entry, so that two tables can be compared.
pub(super) fn serialize(table: &Table) -> String {
    let lines = Vec::from_iter(table.entries.iter().map(|entry| format!("\n  {}", serialize_entry(entry))));
    format!("{{\"version\": {VERSION}, \"entries\": [{}\n]}}\n", lines.join(","))
}

fn serialize_entry(entry: &TableEntry) -> String {
    let EntryScope { device_name: gpu, sm_count: multiprocessors, modules_hash: modules, class } =
        &entry.scope;
    let ends = |range: &RangeInclusive<u64>| [*range.start(), *range.end()];
    let fields: [(_, &dyn miniserde::Serialize); 13] = [
        ("gpu", gpu),
        ("multiprocessors", multiprocessors),
        ("modules", modules),
        ("key_bits", &class.key_bits),
        ("rows", &ends(&class.rows)),
        ("length", &ends(&class.length)),
        ("k", &ends(&class.k)),
        ("order", &class.order),
        ("lengths", &class.length_kind),
        ("options", &class.options),
        ("path", &class.path),
        ("variant", &entry.variant),
        ("untried", &entry.untried),
    ];
    json::to_string(&BTreeMap::from(fields))
}

pub(super) fn parse(bytes: &[u8]) -> Result<Table, ParseError> {
    // As `touch` and `mktemp` leave it.
    if bytes.trim_ascii().is_empty() {
        return Ok(Table::new());
    }
    let file = str::from_utf8(bytes).ok().and_then(|text| json::from_str::<Value>(text).ok());
    let file = file.ok_or_else(|| ParseError::Damaged("it is not JSON".into()))?;
    let version = read_valid_field(&file, "version", |&version| version > 0);
    let version = version.map_err(ParseError::Damaged)?;
    let read_entry = match version {
        1 => parse_entry_v1,
        VERSION => parse_entry,
        newer => return Err(ParseError::NewerVersion(newer)),
    };
    let mut entries = Vec::new();
    for (value, nth) in
        read_field::<Vec<Value>>(&file, "entries").map_err(ParseError::Damaged)?.iter().zip(1..)
    {
        entries.push(
            read_entry(value).map_err(|reason| ParseError::Damaged(format!("in entry {nth}, {reason}")))?,
        );
    }
    Ok(Table { entries })
}

fn parse_entry(value: &Value) -> Result<TableEntry, String> {
    let scope = parse_scope(value, read_field(value, "path")?)?;
    Ok(TableEntry { scope, variant: read_field(value, "variant")?, untried: read_field(value, "untried")? })
}

/// Its class had both paths, and it does not say which was timed. It is given the one that the command of
/// that version timed: the fast path for an indexer, and the general one for any other call.
fn parse_entry_v1(value: &Value) -> Result<TableEntry, String> {
    let mut scope = parse_scope(value, "general".into())?;
    let class = &mut scope.class;
    let has_options_of_indexer =
        class.options.iter().all(|option| option == "mapped_indices" || option == "in_kernel");
    if class.length_kind == "on_device" && class.order == "unsorted" && has_options_of_indexer {
        class.path = super::class::FAST_PATH_NAME.into();
    }
    Ok(TableEntry { scope, variant: Some(read_field(value, "candidate")?), untried: Vec::new() })
}

fn parse_scope(value: &Value, path: String) -> Result<EntryScope, String> {
    let range = |name| {
        read_valid_field::<[u64; 2]>(value, name, |[least, most]| least <= most)
            .map(|[least, most]| least..=most)
    };
    let class = CallClass {
        key_bits: read_field(value, "key_bits")?,
        rows: range("rows")?,
        length: range("length")?,
        k: range("k")?,
        order: read_field(value, "order")?,
        length_kind: read_field(value, "lengths")?,
        options: read_field(value, "options")?,
        path,
    };
    Ok(EntryScope {
        device_name: read_field(value, "gpu")?,
        sm_count: read_field(value, "multiprocessors")?,
        modules_hash: read_field(value, "modules")?,
        class,
    })
}

fn read_field<T: Deserialize>(object: &Value, name: &str) -> Result<T, String> {
    read_valid_field(object, name, |_| true)
}

/// Fields are read one by one, since miniserde's error does not say which is wrong.
fn read_valid_field<T: Deserialize>(
    object: &Value,
    name: &str,
    is_valid: fn(&T) -> bool,
) -> Result<T, String> {
    let value = if let Value::Object(fields) = object { fields.get(name) } else { None };
    let read = value.and_then(|value| json::from_str(&json::to_string(value)).ok());
    read.filter(is_valid).ok_or_else(|| format!("`{name}` is missing or has a wrong value"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn describe_entries(table: &Table) -> Vec<String> {
        let words = |TableEntry { scope, variant, untried }: &TableEntry| {
            let EntryScope { device_name: gpu, sm_count: multiprocessors, modules_hash: modules, class } =
                scope;
            let variant = variant.as_deref().unwrap_or("the planner");
            format!("{gpu} {multiprocessors} {modules}: {class}: {variant}, untried {untried:?}")
        };
        table.entries.iter().map(words).collect()
    }

    #[test]
    fn a_file_of_version_1_opens() {
        let table = parse(include_bytes!("../../../tests/fixtures/tuning-1.json")).unwrap();
        assert_eq!(
            describe_entries(&table),
            [
                "NVIDIA H200 132 0123456789abcdef: 32-bit keys, rows 33 to 64, length 65537 to 131072 (on_device), \
                 k 1025 to 2048, unsorted, mapped_indices, fast path: serving-cluster-t1024-w2, untried []",
                "NVIDIA A100-SXM4-80GB 108 0123456789abcdef: 16-bit keys, rows 513 to 1024, length 2049 to 4096 \
                 (known), k 1 to 1, sorted, general path: block, untried []",
            ]
        );
        assert_eq!(parse(serialize(&table).as_bytes()).unwrap(), table);
    }

    #[test]
    fn a_file_of_version_2_opens() {
        let file = include_str!("../../../tests/fixtures/tuning-2.json");
        let table = parse(file.as_bytes()).unwrap();
        assert_eq!(
            describe_entries(&table),
            [
                "NVIDIA H200 132 0123456789abcdef: 32-bit keys, rows 33 to 64, length 65537 to 131072 (on_device), \
                 k 1025 to 2048, unsorted, mapped_indices, general path: serving-cluster-t1024-w2, untried []",
                "NVIDIA H200 132 0123456789abcdef: 32-bit keys, rows 1 to 1, length 1 to 2048 (at_most_k), \
                 k 1025 to 2048, unsorted, fast path: the planner, untried [\"block\", \"serving-t256\"]",
            ]
        );
        assert_eq!(serialize(&table), file);
    }
}
