//! The tables of GPU times in the documentation.

use cluster_topk_benches::report::figures::Figures;
use cluster_topk_benches::report::pages::{fill, stale_pages};
use cluster_topk_benches::results::Run;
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

/// The lines of a table, without its head.
fn rows(runs: &[(String, Run)], name: &str) -> Vec<String> {
    let table = Figures::of(runs).unwrap().table(name).unwrap();
    table.lines().skip(2).take_while(|line| !line.is_empty()).map(String::from).collect()
}

#[test]
fn each_case_stands_once_beside_the_peers_of_its_run() {
    let first = "\
ours-pairs-nondet,f32,64,1024,512,normal,full,10
cub-pairs-nondet-rt,f32,64,1024,512,normal,full,90
cub-single-pairs-nondet,f32,64,1024,512,normal,full,80
flashinfer-index-nondet,f32,64,1024,512,normal,full,1
ours-pairs-smaller-stable,f32,64,1024,512,normal,full,12
";
    let second = "\
ours-pairs-nondet,f32,64,1024,512,normal,full,11
raft-pairs-nondet,f32,64,1024,512,normal,full,2
ours-pairs-nondet,bf16,2,1000,5,sorted,short,10
flashinfer-pairs-nondet,bf16,2,1000,5,sorted,short,5
";
    let runs = [run(DESCRIPTION, first), run(DESCRIPTION, second)];

    // CUB's faster program counts. Indices alone are less than pairs.
    assert_eq!(rows(&runs, "times"), ["| 64 × 1,024, 512 | 10.0 | 80.0 |  |  |"]);
    assert_eq!(
        rows(&runs, "losses"),
        ["| keys and indices | bf16 2 × 1,000, 5, sorted keys, short lengths | FlashInfer | 2.00 |"]
    );
    assert_eq!(
        rows(&runs, "standing"),
        ["| keys and indices | CUB, FlashInfer | **ahead**: 2.00 | 1 of 2 |"]
    );
    assert_eq!(Figures::of(&runs).unwrap().table("other").unwrap_err(), "there is no table `other`");
}

#[test]
fn the_servers_stand_beside_our_calls_that_do_the_same() {
    let measured = "\
ours-pairs-nondet,f32,64,1024,512,normal,full,10
ours-index-nondet,f32,64,1024,512,normal,full,8
cub-pairs-nondet,f32,64,1024,512,normal,full,2
sglang-index-nondet+fill,f32,64,1024,512,normal,full,6
vllm-index-nondet+fill,f32,64,1024,512,normal,full,4
ours-index-nondet,f32,1,64,5,normal,full,1
sglang-index-nondet+fill,f32,1,64,5,normal,full,100
ours-index-nondet+fill,f32,1,4096,512,normal,mixed,5
ours-index-nondet+pages+fill,f32,1,4096,512,normal,mixed,7
sglang-index-nondet+fill,f32,1,4096,512,normal,mixed,5
sglang-index-nondet+pages+fill,f32,1,4096,512,normal,mixed,21
";
    let runs = [run(DESCRIPTION, measured)];
    assert_eq!(rows(&runs, "times"), ["| 64 × 1,024, 512 | 10.0 | 2.0 | 8.0 | 4.0 |"]);
    assert_eq!(rows(&runs, "indexer"), ["| 1 × 4,096, 512, mixed lengths | 5.0 | 5.0 | 7.0 | 21.0 |"]);
    assert_eq!(
        rows(&runs, "standing")[1..],
        [
            "| indices of few shorter rows | SGLang, vLLM | **behind**: 0.50 | 1 of 1 |",
            "| indexer, mixed lengths | SGLang | **level**: 1.00 | 0 of 1 |",
            "| indexer with a page table | SGLang | **ahead**: 3.00 | 0 of 1 |",
        ]
    );
    assert_eq!(
        rows(&runs, "losses")[1..],
        ["| indices of few shorter rows | 64 × 1,024, 512 | vLLM | 2.00 |"]
    );
}

#[test]
fn the_serving_kernel_has_the_times_of_one_run() {
    let alone = "\
ours-index-nondet+pages+fill,f32,1,131072,2048,normal,mixed,4
ours-index-nondet+pages+fill+by-index,f32,1,131072,2048,normal,mixed,16
ours-index-nondet+fill,f32,1,131072,2048,normal,mixed,3
ours-index-nondet+fill+by-index,f32,1,131072,2048,normal,mixed,3
";
    let compared = "\
ours-index-nondet+pages+fill,f32,1,131072,2048,normal,full-on-device,7
ours-index-nondet+pages+fill+by-index,f32,1,131072,2048,normal,full-on-device,8
sglang-index-nondet+pages+fill,f32,1,131072,2048,normal,full-on-device,1
";
    let runs = [run(DESCRIPTION, compared), run(DESCRIPTION, alone)];
    assert_eq!(rows(&runs[..1], "serving")[0], "| 1 × 131,072 | 7.0 | 8.0 |  |  |");
    assert_eq!(rows(&runs, "serving")[0], "| 1 × 131,072 |  |  | 4.0 | 16.0 |");
    let text = Figures::of(&runs).unwrap().table("serving").unwrap();
    for words in ["all 2 cases", "**2.00** times", "In 1 it", "at worst 4.00", "commit 1234567"] {
        assert!(text.contains(words), "{words}: {text}");
    }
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

#[test]
fn a_section_appears_with_its_first_figure() {
    let page = |text: &str| format!("<!-- table: jobs; ### Jobs -->\n{text}<!-- end -->\n");
    let filled = |page: &str, rows| {
        let runs = [run(DESCRIPTION, rows)];
        fill(page, |name| Figures::of(&runs)?.table(name)).unwrap()
    };
    let measured = "ours-route,f32,2,64,8,normal,full,3\nsglang-route,f32,2,64,8,normal,full,4\n";
    let shown = filled(&page(""), measured);
    let table =
        "| segments × keys, k | ours | SGLang |\n| --- | --- | --- |\n| 2 × 64, 8, route | 3.0 | 4.0 |\n";
    assert_eq!(shown, page(&format!("### Jobs\n\n{table}")));
    assert_eq!(filled(&shown, ""), page(""));
}
