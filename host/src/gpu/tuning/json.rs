//! The JSON format of a tuning table.
//!
//! Every later release must be able to read every version of the format. `host/tests/fixtures` has a file of
//! each version.
//!
//! | version | changes to an entry |
//! | --- | --- |
//! | 1 | the original format |
//! | 2 | adds `path` and `untried`; replaces `candidate` by `variant`, which may be null; `lengths` may be `at_most_k` |

use super::table::TableEntry;
use super::{CallClass, EntryScope, Table};
use core::ops::RangeInclusive;
use miniserde::Deserialize;
use miniserde::json::{self, Value};
use std::collections::BTreeMap;

/// The version of the format that this library writes, and the newest that it can read.
pub(super) const VERSION: u64 = 2;

/// The reason why a file's contents cannot be parsed as a table.
#[derive(Debug)]
pub(super) enum ParseError {
    /// The contents are invalid, for the given reason.
    Damaged(String),
    /// The file has the given version, which is newer than [`VERSION`].
    NewerVersion(u64),
}

/// Returns the JSON text of a table. Each entry has its own line, so that two files are easy to diff.
pub(super) fn serialize(table: &Table) -> String {
    let lines = Vec::from_iter(table.entries.iter().map(|entry| format!("\n  {}", serialize_entry(entry))));
    format!("{{\"version\": {VERSION}, \"entries\": [{}\n]}}\n", lines.join(","))
}

fn serialize_entry(entry: &TableEntry) -> String {
    let EntryScope { device_name, sm_count, modules_hash, class } = &entry.scope;
    let min_and_max = |range: &RangeInclusive<u64>| [*range.start(), *range.end()];
    let fields: [(_, &dyn miniserde::Serialize); 13] = [
        ("gpu", device_name),
        ("multiprocessors", sm_count),
        ("modules", modules_hash),
        ("key_bits", &class.key_bits),
        ("rows", &min_and_max(&class.rows)),
        ("length", &min_and_max(&class.length)),
        ("k", &min_and_max(&class.k)),
        ("order", &class.order),
        ("lengths", &class.length_kind),
        ("options", &class.options),
        ("path", &class.path),
        ("variant", &entry.variant),
        ("untried", &entry.untried),
    ];
    json::to_string(&BTreeMap::from(fields))
}

/// Parses the contents of a table's file, in any supported version of the format.
pub(super) fn parse(bytes: &[u8]) -> Result<Table, ParseError> {
    // An empty file, such as `touch` or `mktemp` creates, is an empty table.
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
    for (value, entry_number) in
        read_field::<Vec<Value>>(&file, "entries").map_err(ParseError::Damaged)?.iter().zip(1..)
    {
        entries.push(
            read_entry(value)
                .map_err(|reason| ParseError::Damaged(format!("in entry {entry_number}, {reason}")))?,
        );
    }
    Ok(Table { entries })
}

fn parse_entry(value: &Value) -> Result<TableEntry, String> {
    let scope = parse_scope(value, read_field(value, "path")?)?;
    Ok(TableEntry { scope, variant: read_field(value, "variant")?, untried: read_field(value, "untried")? })
}

/// Parses an entry of version 1.
///
/// A class of that version covered both paths of the serving kernel, and the entry does not record which path
/// was timed. We assume the path that the `tune` command of that version timed: the fast path for the calls
/// of a sparse-attention indexer (unsorted, with lengths in device memory), and the general path for all
/// other calls.
fn parse_entry_v1(value: &Value) -> Result<TableEntry, String> {
    let mut scope = parse_scope(value, "general".into())?;
    let class = &mut scope.class;
    let has_only_indexer_options =
        class.options.iter().all(|option| option == "mapped_indices" || option == "in_kernel");
    if class.length_kind == "on_device" && class.order == "unsorted" && has_only_indexer_options {
        class.path = super::class::FAST_PATH_NAME.into();
    }
    Ok(TableEntry { scope, variant: Some(read_field(value, "candidate")?), untried: Vec::new() })
}

/// Parses the scope of an entry. The caller supplies the class's `path`, which version 1 does not store.
fn parse_scope(value: &Value, path: String) -> Result<EntryScope, String> {
    let range =
        |name| read_valid_field::<[u64; 2]>(value, name, |[min, max]| min <= max).map(|[min, max]| min..=max);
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

/// Reads the field `name` of a JSON object, and checks it with `is_valid`. The error names the field.
///
/// Fields are deserialised one at a time, because miniserde's own error does not say which field is wrong.
fn read_valid_field<T: Deserialize>(
    object: &Value,
    name: &str,
    is_valid: fn(&T) -> bool,
) -> Result<T, String> {
    let value = if let Value::Object(fields) = object { fields.get(name) } else { None };
    let parsed = value.and_then(|value| json::from_str(&json::to_string(value)).ok());
    parsed.filter(is_valid).ok_or_else(|| format!("`{name}` is missing or has a wrong value"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn describe_entries(table: &Table) -> Vec<String> {
        let describe = |TableEntry { scope, variant, untried }: &TableEntry| {
            let EntryScope { device_name, sm_count, modules_hash, class } = scope;
            let variant = variant.as_deref().unwrap_or("the planner");
            format!("{device_name} {sm_count} {modules_hash}: {class}: {variant}, untried {untried:?}")
        };
        table.entries.iter().map(describe).collect()
    }

    #[test]
    fn version_1_fixture_is_parsed() {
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
    fn version_2_fixture_round_trips() {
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
