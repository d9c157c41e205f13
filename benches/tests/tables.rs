//! Tests the generators of the documentation's tables of times, and that those tables are up to date.

use cluster_topk_benches::report::figures::Figures;
use cluster_topk_benches::report::pages::{fill, stale_pages};
use cluster_topk_benches::report::programs::{self, Programs};
use cluster_topk_benches::report::python::AgainstTorch;
use cluster_topk_benches::report::python_times;
use cluster_topk_benches::results::Run;
use std::path::Path;

const DESCRIPTION: &str = "# machine: a GPU\n# commit: 1234567\n# command: `bench`\n";

fn run(part: &str, description: &str, rows: &str) -> (String, Run) {
    let text = format!("{description}name,dtype,segments,length,k,distribution,lengths,microseconds\n{rows}");
    (format!("h200-{part}.csv"), Run::parse(&text).unwrap())
}

#[test]
fn the_pages_say_what_was_measured() {
    let stale = stale_pages(&Path::new(env!("CARGO_MANIFEST_DIR")).join("..")).unwrap();
    let pages: Vec<&str> = stale.iter().map(|(page, _)| *page).collect();
    assert!(pages.is_empty(), "{pages:?} differ from benches/results: run `cargo xtask tables`");
}

/// The lines of a table, without its head.
fn rows(runs: &[(String, Run)], name: &str) -> Vec<String> {
    let table = Figures::new(runs).unwrap().table(name).unwrap();
    table.lines().skip(2).take_while(|line| !line.is_empty()).map(String::from).collect()
}

#[test]
fn a_figure_comes_from_its_own_part() {
    let peers = "\
ours-pairs-nondet,f32,64,1024,512,normal,full,10
cub-pairs-nondet-rt,f32,64,1024,512,normal,full,90
cub-single-pairs-nondet,f32,64,1024,512,normal,full,80
flashinfer-index-nondet,f32,64,1024,512,normal,full,1
ours-pairs-smaller-stable,f32,64,1024,512,normal,full,12
ours-pairs-nondet,bf16,2,1000,5,sorted,short,10
flashinfer-pairs-nondet,bf16,2,1000,5,sorted,short,5
";
    let other = "\
ours-pairs-nondet,f32,64,1024,512,normal,full,11
raft-pairs-nondet,f32,64,1024,512,normal,full,2
";
    let runs = [run("distributions", DESCRIPTION, other), run("peers", DESCRIPTION, peers)];

    // CUB's faster program counts. Indices alone are less than pairs.
    assert_eq!(rows(&runs, "times"), ["| 64 × 1,024, 512 | 10.0 | 80.0 |  |"]);
    let speed = "CUB, FlashInfer | **2.00** (0.50–8.00)";
    assert_eq!(rows(&runs, "headlines"), [format!("| unsorted top-k with values and indices | {speed} |")]);
    assert_eq!(
        rows(&runs, "standing"),
        [format!("| keys and indices | {speed} | 1/2 | bf16 2 × 1,000, 5, sorted, short |")]
    );
    assert_eq!(Figures::new(&runs).unwrap().table("other").unwrap_err(), "there is no table `other`");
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
";
    let runs = [run("peers", DESCRIPTION, measured)];
    assert_eq!(rows(&runs, "times"), ["| 64 × 1,024, 512 | 10.0 | 2.0 | 8.0 | 4.0 |"]);
    assert_eq!(
        rows(&runs, "standing")[1..],
        ["| indices, small calls | SGLang, vLLM | **0.50** (0.50–0.50) | 1/1 | 64 × 1,024, 512 |"]
    );
}

/// Of FlashInfer only the calls count whose order repeats.
#[test]
fn the_ascending_order_stands_beside_any_order_of_a_server() {
    let measured = "\
ours-index-nondet+pages+fill,f32,1,131072,2048,normal,mixed,4
ours-index-nondet+pages+fill+by-index,f32,1,131072,2048,normal,mixed,5
ours-index-nondet+fill+by-index,f32,1,131072,2048,normal,mixed,2
sglang-index-nondet+fill,f32,1,131072,2048,normal,mixed,1
sglang-index-nondet+pages+fill,f32,1,131072,2048,normal,mixed,10
flashinfer-index-nondet,f32,1,131072,2048,normal,mixed,3
flashinfer-index-det,f32,1,131072,2048,normal,mixed,8
";
    let runs = [run("indexer", DESCRIPTION, measured)];
    assert_eq!(rows(&runs, "indexer"), ["| 1 × 131,072, 2,048, mixed | 4.0 | 10.0 | 5.0 |"]);
    assert_eq!(
        rows(&runs, "headlines"),
        ["| indexer in decoding, with a page table | SGLang | **2.00** (2.00–2.00) |"]
    );
    assert_eq!(
        rows(&runs, "standing"),
        [
            "| paged indexer, ascending | SGLang | **2.00** (2.00–2.00) | 0/1 |  |",
            "| indexer, ascending | FlashInfer | **4.00** (4.00–4.00) | 0/1 |  |",
            "| paged indexer, any order | SGLang | **2.50** (2.50–2.50) | 0/1 |  |",
        ]
    );
}

/// A launch that was forced does not count, and a page table is never waived.
#[test]
fn prefills_stand_beside_the_fastest_server() {
    let measured = "\
ours-index-nondet+fill+by-index+starts,f32,8192,8192,2048,normal,causal,10
ours-index-nondet-serving-t256+fill+by-index+starts,f32,8192,8192,2048,normal,causal,1
ours-index-nondet+pages+fill+by-index+starts+row-map,f32,8192,8192,2048,normal,causal,10
sglang-index-nondet+fill+starts,f32,8192,8192,2048,normal,causal,30
sglang-index-nondet+pages+fill+starts+row-map,f32,8192,8192,2048,normal,causal,40
vllm-index-nondet+fill+starts,f32,8192,8192,2048,normal,causal,20
";
    let runs = [run("prefill", DESCRIPTION, measured)];
    assert_eq!(rows(&runs, "prefill"), ["| 8,192 × 8,192, 2,048, causal | 10.0 | 30.0 | 20.0 |"]);
    assert_eq!(
        rows(&runs, "standing"),
        [
            "| prefill, ascending | SGLang, vLLM | **2.00** (2.00–2.00) | 0/1 |  |",
            "| paged prefill, ascending | SGLang | **4.00** (4.00–4.00) | 0/1 |  |",
        ]
    );
}

#[test]
fn the_headlines_begin_with_the_default_call_from_python() {
    let output = "\
# machine: a GPU
# commit: 7654321
# cluster_topk 0.3.0 beside torch 2.11.0+cu130, a GPU.
section,case,dtype,rows,length,k,ours,torch,verdict
dropin,default,float32,8,256,8,2,4,right
dropin,raw-nans,float32,8,256,8,1,100,right
dropin,default,float32,1,256,8,1,8,right
eager,host,float32,8,256,8,100,1,right
";
    let measured = "ours-pairs-nondet,f32,1,9,1,normal,full,1\ncub-pairs-nondet,f32,1,9,1,normal,full,3\n";
    let (runs, python) = ([run("peers", DESCRIPTION, measured)], AgainstTorch::parse(output).unwrap());
    let table = Figures::new(&runs).unwrap().with_python(&python).table("headlines").unwrap();
    assert_eq!(
        Vec::from_iter(table.lines().skip(2)),
        [
            "| `topk` from Python, with its defaults, in a CUDA graph | torch 2.11 | **4.00** (2.00–8.00) |",
            "| unsorted top-k with values and indices | CUB | **3.00** (3.00–3.00) |",
            "",
            "(a GPU, commits 1234567, 7654321.)",
        ]
    );

    let error = |from, to| AgainstTorch::parse(&output.replace(from, to)).unwrap_err().to_string();
    assert_eq!(error("7654321", ""), "it needs a line `# commit: …`");
    assert_eq!(error("torch 2.11.0", "torch"), "it names no version of torch");
    assert_eq!(error("8,right", "8,WRONG"), "a default call has the verdict `WRONG`");
    assert_eq!(error("default", "other"), "it has no default calls");
}

#[test]
fn the_times_from_python_have_a_row_for_each_kind_that_was_measured() {
    let training = "\
# machine: a GPU
# commit: 7654321
# beside torch 2.11.0+cu130
call,library,no gradient,forward and backward,compiled,verdict
topk,ours,10,40,5,right
topk,torch,5,80,5,right
sample,ours,2,,3,not compared
sample,torch,16,,12,not compared
patched torch.topk,ours,1,10,1,right
patched torch.topk,torch,100,30,100,right
route,ours,1,1,1,right
# cut short by a time limit of 100 s
";
    let jax = "# machine: a GPU\n# commit: 1234567\n# beside JAX 0.11.2\ncase,ours,lax,verdict\n";
    let cpu = "# machine: a CPU\n# beside torch 2.15.0\ncase,ours,torch,verdict\n";
    let read = |verdict: &'static str| {
        move |file: &str| {
            Ok(match file.trim_start_matches("python/benches/") {
                "h200-training.csv" => training.to_owned(),
                "h200-jax-programs.csv" => format!("{jax}layers-dropped,4,6,right\n"),
                "cpu.csv" => format!("{cpu}default,3,9,{verdict}\nother,1,1,right\n"),
                _ => "# machine: one without rows\n".to_owned(),
            })
        }
    };
    let table = python_times::gpu_table(read("right")).unwrap().replace("../python/benches/", "");
    assert_eq!(
        Vec::from_iter(table.lines().skip(2)),
        [
            "| [the patched `torch.topk` with its backward pass](h200-training.csv) † | torch 2.11 | **3.00** (3.00–3.00) | 0/1 | 10.0 |",
            "| [`topk` with its backward pass, wall-clock time](h200-training.csv) † | torch 2.11 | **2.00** (2.00–2.00) | 0/1 | 40.0 |",
            "| [selections, routing and sampling: eager, wall-clock time](h200-training.csv) † | torch 2.11 | **2.00** (0.50–8.00) | 1/2 | 2.0 |",
            "| [selections, routing and sampling: compiled](h200-training.csv) † | torch 2.11 | **2.00** (1.00–4.00) | 0/2 | 3.0 |",
            "| [JAX: a layer, results dropped](h200-jax-programs.csv) | JAX 0.11 | **1.50** (1.50–1.50) | 0/1 | 4.0 |",
            "",
            "(a GPU, commits 1234567, 7654321. † The run was cut short, so some cases are missing.)",
        ]
    );
    let table = python_times::cpu_table(read("right")).unwrap().replace("../python/benches/", "");
    assert_eq!(
        Vec::from_iter(table.lines().skip(2)),
        [
            "| [`topk` on one CPU thread](cpu.csv) | torch 2.15 | **3.00** (3.00–3.00) | 0/1 | 3.0 |",
            "",
            "(a CPU.)"
        ]
    );
    assert!(
        python_times::cpu_sentence(read("right")).unwrap().ends_with("torch 2.15 is **3.00** (3.00–3.00).\n")
    );
    assert_eq!(
        python_times::cpu_table(read("WRONG")).unwrap_err(),
        "python/benches/cpu.csv: a call has the verdict `WRONG`"
    );
}

#[test]
fn the_programs_get_two_columns_for_each_device() {
    let output = |machine: &str, rows: &str| {
        let head = "program,size,ours,torch,topk,verdict";
        format!("# machine: {machine}\n# commit: 1234567\n# beside torch 2.16.0+cu132\n{head}\n{rows}")
    };
    let on_cpu = output("X", "search,n=1,10,25,20,right\n\"1,000 calls\",n=2,4,2,2.1,right\n");
    let on_gpu = output("Y", "search,n=9,8,8,0.08,handed back\n# cut short: no time\n");
    let cpu = || Programs::parse("a CPU", "x.csv", &on_cpu).unwrap();
    assert_eq!(
        Vec::from_iter(programs::table(&[cpu()]).lines()),
        [
            "| program | time spent in `topk` on [a CPU](../x.csv) | speedup |",
            "| --- | --- | --- |",
            "| search | 80.0 % | **2.5** |",
            "| 1,000 calls | 100.0 % | **0.5** |",
            "",
            "(X, torch 2.16, commit 1234567.)",
        ]
    );
    let both = programs::table(&[cpu(), Programs::parse("a GPU", "y.csv", &on_gpu).unwrap()]);
    assert_eq!(
        Vec::from_iter(both.lines().skip(2)),
        [
            "| search | 80.0 % | **2.5** | 1.0 % | **1.0**, handed back |",
            "| 1,000 calls | 100.0 % | **0.5** |  |  |",
            "",
            "(X, torch 2.16, commit 1234567; Y, torch 2.16, commit 1234567. The run was cut short, so some cases are missing.)",
        ]
    );
    assert_eq!(programs::table(&[]), "");

    let error = |from, to| Programs::parse("", "", &on_cpu.replace(from, to)).unwrap_err().to_string();
    assert_eq!(error("1234567", ""), "it needs a line `# commit: …`");
    assert_eq!(error("20,right", "20,WRONG"), "`search` has the verdict `WRONG`");
}

#[test]
fn a_table_names_only_the_runs_of_its_rows_and_says_if_one_was_cut_short() {
    let peers =
        "ours-pairs-nondet,f32,64,1024,512,normal,full,1\ncub-pairs-nondet,f32,64,1024,512,normal,full,3\n";
    let routers = "ours-route,f32,1,256,8,normal,full,3\nflashinfer-route,f32,1,256,8,normal,full,6\n";
    let runs = [
        run("jobs", &DESCRIPTION.replace("a GPU", "another GPU"), routers),
        run("options", &DESCRIPTION.replace("1234567", "7654321"), ""),
        run("peers", &format!("{DESCRIPTION}# cut short: cub: 3 further rows\n"), peers),
    ];
    let last_line =
        |name| Figures::new(&runs).unwrap().table(name).unwrap().lines().last().unwrap().to_owned();
    let cut = "The run was cut short, so some cases are missing.";
    assert_eq!(last_line("jobs"), "(another GPU, commit 1234567.)");
    assert_eq!(last_line("times"), format!("(a GPU, commit 1234567. {cut})"));
    // README shows no router.
    assert_eq!(last_line("headlines"), format!("(a GPU, commit 1234567. † {cut})"));
    assert_eq!(
        last_line("standing"),
        format!("(a GPU, commit 1234567; another GPU, commit 1234567. † {cut})")
    );
    assert_eq!(
        rows(&runs, "standing"),
        [
            "| keys and indices † | CUB | **3.00** (3.00–3.00) | 0/1 |  |",
            "| router, few tokens | FlashInfer | **2.00** (2.00–2.00) | 0/1 |  |",
        ]
    );
}

#[test]
fn torch_is_named_with_its_version() {
    let measured =
        "ours-pairs-nondet,f32,64,1024,512,normal,full,1\ntorch-pairs-nondet,f32,64,1024,512,normal,full,3\n";
    let runs = [run("peers", &format!("{DESCRIPTION}# peers: RAFT 26.10, torch 2.11.0+cu130\n"), measured)];
    for name in ["headlines", "standing", "times"] {
        let table = Figures::new(&runs).unwrap().table(name).unwrap();
        assert!(table.contains("| torch 2.11 |"), "{table}");
    }
    assert_eq!(
        Figures::new(&[run("peers", DESCRIPTION, measured)]).unwrap_err(),
        "h200-peers.csv needs the version of torch in its line `# peers: …`"
    );
}

/// `gpu-bench` leaves the commit empty.
#[test]
fn a_run_names_its_commit() {
    let runs = [run("a", "# machine: a GPU\n# commit:\n# command: `bench`\n", "")];
    assert_eq!(Figures::new(&runs).unwrap_err(), "h200-a.csv needs a line `# commit: …`");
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
        let runs = [run("jobs", DESCRIPTION, rows)];
        fill(page, |name| Figures::new(&runs)?.table(name)).unwrap()
    };
    let measured = "ours-route,f32,1,256,8,normal,full,3\nsglang-route,f32,1,256,8,normal,full,4\n";
    let shown = filled(&page(""), measured);
    let table =
        "| rows × keys, k | ours | SGLang |\n| --- | --- | --- |\n| 1 × 256, 8, route | 3.0 | 4.0 |\n";
    assert_eq!(shown, page(&format!("### Jobs\n\n{table}\n(a GPU, commit 1234567.)\n")));
    assert_eq!(filled(&shown, ""), page(""));
}
