//! The tables of GPU times in README.md and device/MEASUREMENTS.md say what was measured in `results/`.

use cluster_topk_benches::results::{self, Row, rounded};

/// The latest run with all peers.
const PEERS: &[u8] = include_bytes!("../results/h200-peers.csv");
/// Shapes of serving, and other k, distributions and lengths.
const SERVING: &[u8] = include_bytes!("../results/h200-serving.csv");
/// Earlier kernels, and CUB.
const MEASURED: &[u8] = include_bytes!("../results/h200-cub.csv");
const MEASUREMENTS: &str = include_str!("../../device/MEASUREMENTS.md");
const README: &str = include_str!("../../README.md");

/// Those that the streaming kernel served, by their length and `k`. The table marks them.
const STREAMED: [(usize, usize, usize); 2] = [(512, 131_072, 2048), (128, 1_048_576, 1024)];

/// What README.md shows.
const IN_README: [(usize, usize, usize); 10] = [
    (65_536, 256, 8),
    (16_384, 4096, 64),
    (8192, 16_384, 256),
    (1, 32_768, 2048),
    (256, 131_072, 64),
    (64, 131_072, 2048),
    (512, 131_072, 2048),
    (16, 1_048_576, 1024),
    (128, 1_048_576, 1024),
    (256, 1_048_576, 100),
];

/// A table with a row for each of `shapes`, which `label` names, and a column for each of `names`. `may_lack` says where a figure may be missing.
fn table(
    (head, names): (&str, &[&str]),
    (shapes, rows): (&[&Row], &[Row]),
    label: impl Fn(&Row) -> String,
    may_lack: impl Fn(&str, &Row) -> bool,
) -> String {
    let mut text = format!("| segments × keys, k | {head} |\n| --- |{}\n", " --- |".repeat(names.len()));
    for shape in shapes {
        let time = |name: &&str| {
            let row = rows.iter().find(|row| row.common_name() == *name && row.case() == shape.case());
            match row {
                Some(row) => rounded(row.microseconds),
                None if may_lack(name, shape) => String::new(),
                None => panic!("no {name} for {}", label(shape)),
            }
        };
        let times: Vec<String> = names.iter().map(time).collect();
        text += &format!("| {} | {} |\n", label(shape), times.join(" | "));
    }
    text
}

const fn size(row: &Row) -> (usize, usize, usize) {
    (row.segments, row.length, row.k)
}

/// The rows of this library that select any set, unsorted.
fn ours(rows: &[Row]) -> Vec<&Row> {
    rows.iter().filter(|row| row.name == "ours-pairs-nondet").collect()
}

#[test]
fn tables_say_what_was_measured() {
    let is_measured = |table: &str| {
        assert!(MEASUREMENTS.contains(table), "device/MEASUREMENTS.md is to contain this table:\n\n{table}");
    };
    let rows = results::read(MEASURED).expect("the file is CSV");
    let head = "nondeterministic | deterministic | CUB, nondeterministic | CUB, deterministic";
    let names = ["ours-pairs-nondet", "ours-pairs-det", "cub-pairs-nondet", "cub-pairs-smaller"];
    let label = |row: &Row| row.shape() + if STREAMED.contains(&size(row)) { " (s)" } else { "" };
    is_measured(&table((head, &names), (&ours(&rows), &rows), label, |_, _| false));

    let rows = results::read(PEERS).expect("the file is CSV");
    let head = "cluster-topk | CUB | FlashInfer | RAFT | torch";
    let names = ["ours", "cub", "flashinfer", "raft", "torch"].map(|name| format!("{name}-pairs-nondet"));
    let names = names.each_ref().map(String::as_str);
    let has_no_such_keys = |name: &str, row: &Row| name.starts_with("raft") && row.dtype == "bf16";
    is_measured(&table((head, &names), (&ours(&rows), &rows), Row::shape, has_no_such_keys));
    let shown = IN_README.map(|shown| {
        let row = ours(&rows).into_iter().find(|row| row.dtype == "f32" && size(row) == shown);
        row.expect("it was measured")
    });
    let some = table((head, &names), (&shown, &rows), Row::shape, |_, _| false);
    assert!(README.contains(&some), "README.md is to contain this table:\n\n{some}");

    let rows = results::read(SERVING).expect("the file is CSV");
    let label = |row: &Row| {
        let unusual = [(&row.distribution, "normal"), (&row.lengths, "full")];
        let words =
            unusual.iter().filter(|(value, usual)| value != usual).map(|(value, _)| format!(", {value}"));
        row.shape() + &words.collect::<String>()
    };
    // The peers do not serve all of them.
    is_measured(&table((head, &names), (&ours(&rows), &rows), label, |name, _| !name.starts_with("ours")));
}
