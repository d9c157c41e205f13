//! The tables of GPU times in the documentation.

use cluster_topk_benches::results::Run;
use cluster_topk_benches::tables::{Figures, fill, stale_pages};
use std::path::Path;

const DESCRIPTION: &str = "# machine: a GPU\n# commit: 1234567\n# command: `bench`\n";

fn run(description: &str, rows: &str) -> (String, Run) {
    let text = format!("{description}name,dtype,segments,length,k,distribution,lengths,microseconds\n{rows}");
    ("a.csv".into(), Run::parse(&text).unwrap())
}

#[test]
fn the_pages_say_what_was_measured() {
    let stale = stale_pages(&Path::new(env!("CARGO_MANIFEST_DIR")).join("..")).unwrap();
    let pages: Vec<&str> = stale.iter().map(|(page, _)| *page).collect();
    assert!(pages.is_empty(), "{pages:?} differ from benches/results: run `cargo xtask tables`");
}

#[test]
fn each_case_stands_once_beside_the_peers_of_its_run() {
    let first = "\
ours-pairs-nondet,f32,1,1000,5,normal,full,10
cub-pairs-nondet-rt,f32,1,1000,5,normal,full,90
cub-single-pairs-nondet,f32,1,1000,5,normal,full,80
flashinfer-index-nondet,f32,1,1000,5,normal,full,1
ours-pairs-smaller-stable,f32,1,1000,5,normal,full,12
";
    let second = "\
ours-pairs-nondet,f32,1,1000,5,normal,full,11
raft-pairs-nondet,f32,1,1000,5,normal,full,2
ours-pairs-nondet,bf16,2,1000,5,normal,short,10
flashinfer-pairs-nondet,bf16,2,1000,5,normal,short,5
";
    let runs = [run(DESCRIPTION, first), run(DESCRIPTION, second)];
    let figures = Figures::of(&runs).unwrap();
    let rows = |name| figures.table(name).unwrap().lines().skip(2).map(String::from).collect::<Vec<_>>();

    // CUB's faster program counts. Indices alone are less than pairs, and no peer has sorted.
    assert_eq!(
        rows("others"),
        ["| 1 × 1,000, 5 | 10.0 | 80.0 |", "| 1 × 1,000, 5, pairs-smaller-stable | 12.0 |  |"]
    );
    assert_eq!(rows("lengths"), ["| bf16 2 × 1,000, 5, short | 10.0 | 5.0 |"]);
    assert_eq!(rows("losses"), ["| bf16 2 × 1,000, 5, short | FlashInfer | 2.000 |"]);
    assert_eq!(
        rows("standing"),
        ["| keys and indices | CUB, FlashInfer, RAFT, torch | **ahead**: 2.00 | 1 of 2 |"]
    );
    assert_eq!(figures.table("headline").unwrap_err(), "no run has f32,65536,256,8");
    assert_eq!(figures.table("other").unwrap_err(), "there is no table `other`");
}

#[test]
fn the_servers_stand_beside_our_calls_that_do_the_same() {
    let rows = "\
ours-pairs-nondet,f32,1,2000,5,normal,full,10
ours-index-nondet,f32,1,2000,5,normal,full,8
cub-pairs-nondet,f32,1,2000,5,normal,full,2
sglang-index-nondet+fill,f32,1,2000,5,normal,full,6
vllm-index-nondet+fill,f32,1,2000,5,normal,full,4
ours-index-nondet,f32,1,64,5,normal,full,1
sglang-index-nondet+fill,f32,1,64,5,normal,full,100
ours-index-nondet+fill,f32,1,4096,512,normal,mixed,5
ours-index-nondet+pages+fill,f32,1,4096,512,normal,mixed,7
sglang-index-nondet+fill,f32,1,4096,512,normal,mixed,5
sglang-index-nondet+pages+fill,f32,1,4096,512,normal,mixed,21
";
    let runs = [run(DESCRIPTION, rows)];
    let figures = Figures::of(&runs).unwrap();
    let rows = |name| figures.table(name).unwrap().lines().skip(2).map(String::from).collect::<Vec<_>>();
    assert_eq!(rows("others"), ["| 1 × 2,000, 5 | 10.0 | 2.0 | 8.0 | 4.0 |"]);
    assert_eq!(rows("indexer"), ["| 1 × 4,096, 512, mixed | 5.0 | 5.0 | 7.0 | 21.0 |"]);
    assert_eq!(
        rows("standing")[1..],
        [
            "| indices of few shorter rows, up to 1,048,576 keys in all | SGLang, vLLM | **behind**: 0.50 | 1 of 1 |",
            "| indices, mixed lengths on the device | SGLang, vLLM | **level**: 1.00 | 0 of 1 |",
            "| indices, lengths on the device and a page table | SGLang | **ahead**: 3.00 | 0 of 1 |",
        ]
    );
}

/// `gpu-bench` leaves the commit empty.
#[test]
fn a_run_names_its_commit() {
    let runs = [run("# machine: a GPU\n# commit:\n# command: `bench`\n", "")];
    assert_eq!(Figures::of(&runs).unwrap_err(), "a.csv needs a line `# commit: …`");
}

#[test]
fn only_the_text_between_markers_changes() {
    let table = |name: &str| Ok(format!("new {name}\n"));
    let page = |old| format!("before\n<!-- table: a -->\n{old}<!-- end -->\nafter\n");
    assert_eq!(fill(&page("old\n"), table), Ok(page("new a\n")));
    for open in ["<!-- table: b -->\n".to_owned(), format!("<!-- table: b -->\n{}", page(""))] {
        assert_eq!(fill(&open, table).unwrap_err(), "the table `b` has no line `<!-- end -->`");
    }
}
