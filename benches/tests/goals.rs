//! Goals are judged by their worst case, and are not met by a part of their cases.

use cluster_topk_benches::report::goals::goals;
use cluster_topk_benches::results::Run;
use cluster_topk_benches::sets::Set;

/// For each shape of a set, rows of a name, a distribution and a time.
fn rows(set: Set, times: &[(&str, &str, f64)]) -> String {
    let of = |shape| {
        times
            .iter()
            .map(move |(name, distribution, time)| format!("{name},{shape},{distribution},full,{time}\n"))
    };
    set.shapes().iter().flat_map(of).collect()
}

/// The verdict and the figure of the goal that begins with `wanted`.
fn judged(rows: &str, wanted: &str) -> String {
    let run = Run::parse(&format!("name,dtype,segments,length,k,distribution,lengths,microseconds\n{rows}"));
    let goal = goals(&[run.unwrap()]).into_iter().find(|goal| goal.wanted.starts_with(wanted)).unwrap();
    format!("{}: {}", goal.verdict(), goal.measured.map(|(figure, _)| figure).unwrap_or_default())
}

#[test]
fn the_mean_is_over_the_fastest_of_the_named_peers() {
    let names = [
        ("ours", 10.0),
        ("sglang", 5.0),
        ("cub", 30.0),
        ("flashinfer", 26.0),
        ("raft", 40.0),
        ("torch", 90.0),
    ];
    let names = names.map(|(who, time)| (format!("{who}-pairs-nondet"), time));
    let times = names.each_ref().map(|(name, time)| (name.as_str(), "normal", *time));
    let all = rows(Set::Peers, &times) + "read-ceiling,f32,1,1000000,0,normal,full,0.2\n";
    assert_eq!(judged(&all, "`peers`"), "met: 2.60 in 23 of 23 cases, beside CUB, FlashInfer, RAFT, torch");
    assert!(judged(&rows(Set::Peers, &times[..5]), "`peers`").starts_with("incomplete: 2.60"));
    assert!(judged(&all, "no peer").starts_with("missed: faster in 23 of 23 cases; SGLang takes 0.50"));
    assert_eq!(judged(&all, "1 × 131072"), "missed: 10.00 µs");
    // 128 MiB in 10 µs, of 20 MB/µs.
    assert_eq!(judged(&all, "f32, from"), "missed: 67.1 % for 256 × 131,072, 64; 1 of 7 shapes are below");
}

#[test]
fn options_and_distributions_are_held_against_the_plain_call() {
    let all = rows(
        Set::Variants,
        &[
            ("ours-pairs-nondet", "normal", 10.0),
            ("ours-pairs-nondet+mask", "normal", 11.5),
            ("ours-pairs-nondet+kth", "normal", 11.5),
            ("ours-pairs-nondet", "ramp", 14.0),
        ],
    );
    assert!(judged(&all, "option mask").starts_with("met: 1.15"));
    assert!(judged(&all, "option kth").starts_with("missed: 1.15"));
    assert_eq!(judged(&all, "option fill"), "not measured: ");
    assert!(judged(&all, "the worst").starts_with("incomplete: 1.40"));
    let slow = all + "ours-pairs-nondet,f32,1,131072,2048,window,full,16\n";
    assert!(judged(&slow, "the worst").starts_with("missed: 1.60 for 1 × 131,072, 2,048, window"));
}

#[test]
fn each_rival_of_the_indexer_is_judged_on_its_own_key_type() {
    let of = |times: [f64; 3]| {
        let names = ["ours", "gvr", "deepselect"].map(|who| format!("{who}-index-nondet+fill"));
        rows(Set::Indexer, &[0, 1, 2].map(|i| (names[i].as_str(), "normal", times[i])))
    };
    let full = of([10.0, 12.0, 5.0]) + &of([10.0, 1.0, 10.5]).replace("f32", "bf16");
    let all = full.replace("full", "mixed") + &full;
    assert_eq!(judged(&all, "`indexer`, raw indices, against"), "met: 1.20 in 60 of 60 cases, beside GVR V2");
    assert_eq!(judged(&all, "`indexer`, bf16, raw"), "missed: 1.05 in 60 of 60 cases, beside DeepSelect");
}

#[test]
fn the_ascending_order_is_held_against_any_order() {
    let of = |options: &str| {
        let ours = format!("ours-index-nondet+{options}");
        let (ascending, peer) = (format!("{ours}+by-index"), format!("sglang-index-nondet+{options}"));
        rows(Set::Indexer, &[(&ours, "normal", 10.0), (&ascending, "normal", 12.0), (&peer, "normal", 15.0)])
    };
    let full = of("fill") + &of("pages+fill");
    let all = full.replace("full", "mixed") + &full;
    let own = "`indexer`, ascending: at most 1.1 ";
    let peers = "`indexer`, ascending: at most 1 ";
    assert_eq!(judged(&all, own), "missed: 1.20 in 120 of 120 cases, at worst 1.20");
    assert_eq!(judged(&all, peers), "met: 0.80 in 120 of 120 cases, at worst 0.80");
    assert!(judged(&full, peers).starts_with("incomplete: 0.80 in 60"));
}
