//! Tests the comparison with other libraries, using fake programs that print fixed rows.
#![cfg(unix)]

use cluster_topk_benches::programs;
use cluster_topk_benches::report::comparison::Comparison;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

/// The table's row of a shape, in words.
fn words<'a>(table: &'a str, shape: &str) -> Vec<&'a str> {
    let line = table.lines().find(|line| line.starts_with(shape));
    line.unwrap_or_else(|| panic!("no {shape}:\n{table}")).split_whitespace().collect()
}

#[test]
fn programs_are_compared() {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("fake-peers");
    let _ = fs::remove_dir_all(&folder);
    fs::create_dir_all(&folder).unwrap();
    let program = |name: &str, text: &str| {
        let path = folder.join(name);
        fs::write(&path, format!("#!/bin/sh\n{text}\n")).unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
    };
    // Each shape, by each of the contracts that the name ends in.
    program(
        "a-ours",
        "echo '# a comment'
        for shape in $*; do
            echo ours-pairs-nondet,$shape,normal,10.00
            echo ours-pairs-det-cluster,$shape,normal,20.00
        done",
    );
    program(
        "fast.sh",
        "echo fast-pairs-nondet,$1,normal,15.00; echo fast-pairs-smaller,$1,normal,30.00; echo '# skipped fast: '$2",
    );
    program("slow.py", "echo slow-pairs-nondet-rt,$1,normal,2000.00; echo slow-keys-smaller,$2,normal,5.00");
    program("broken", "echo broken-pairs-nondet,$2,normal,5.00; echo no memory >&2; exit 3");
    program("other-build", "echo ours-pairs-nondet,$1,normal,16.00");
    fs::write(folder.join("missing.failed"), "error: no such header\n").unwrap();
    fs::write(folder.join("library.so"), "").unwrap();

    let shapes = ["f32,64,131072,64".to_owned(), "bf16,1,1000,5".to_owned()];
    let programs = programs::in_folder(&folder, &shapes).unwrap();
    let measured = programs::measure(programs, Duration::from_secs(60), |_| ());
    assert_eq!(measured.rows.len(), 10);
    let table = Comparison(&measured).to_string();
    println!("{table}");

    assert_eq!(
        words(&table, "rows"),
        ["rows", "×", "keys,", "k", "ours", "broken", "fast", "other-build", "slow", "ratio"]
    );
    let row = words(&table, "64 × 131,072, 64  pairs-nondet ");
    assert_eq!(row[4..], ["pairs-nondet", "10.0", "-", "15.0", "16.0", "2,000", "1.50"]);
    // Only what promises as much is compared, whatever was forced.
    let row = words(&table, "64 × 131,072, 64  pairs-det-cluster");
    assert_eq!(row[4..], ["pairs-det-cluster", "20.0", "-", "30.0", "-", "-", "1.50"]);
    // What a program printed before it failed counts. Keys without indices are less than pairs.
    let row = words(&table, "bf16 1 × 1,000, 5  pairs-nondet");
    assert_eq!(row[5..], ["pairs-nondet", "10.0", "5.0", "-", "-", "-", "0.50"]);
    assert!(table.contains("3 ratios: geometric mean 1.04, least 0.50, 1 below 1"), "{table}");
    for note in
        ["broken: exit status: 3 no memory", "fast: fast: bf16,1,1000,5", "missing: error: no such header"]
    {
        assert!(table.contains(&format!("  {note}\n")), "{note}:\n{table}");
    }
}
