//! Tests that the mistake and the compiler message that README shows match one of the compile-fail cases.

const README: &str = include_str!("../../README.md");
const MISTAKE: &str = include_str!("fail/illegal_pair/run_to_run_prefer_smaller_index.rs");
const MESSAGE: &str = include_str!("fail/illegal_pair/run_to_run_prefer_smaller_index.stderr");

fn block(language: &str) -> &'static str {
    let (_, rest) = README.split_once(&format!("```{language}\n")).expect("README has such a block");
    rest.split_once("```").expect("the block ends").0
}

#[test]
fn its_request_is_the_mistake() {
    let statements = MISTAKE.lines().map(str::trim).filter(|line| line.ends_with(';'));
    assert_eq!(Vec::from_iter(block("rust,compile_fail").lines()), Vec::from_iter(statements));
}

#[test]
fn its_message_is_the_start_of_the_pinned_one_with_the_advice() {
    let shown = block("text");
    assert!(MESSAGE.starts_with(shown) && shown.contains("write GpuToGpu"), "{shown}");
}
