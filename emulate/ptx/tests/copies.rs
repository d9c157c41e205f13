//! Tests the rules for `cp.async`: no thread may access the destination until the thread that started the
//! copy has waited for it.

use cluster_topk_emulate::{
    Fault, Launch, Memory, Mutation, Op, Options, Report, Rule, Schedule, Use, launch,
};
use cluster_topk_emulated_ptx::Module;
use std::assert_matches;

/// The first of two threads starts two copies, each in a group of its own: to bytes 0 to 15, and 16 to 31.
const START: &str = "
    @%p0 cp.async.cg.shared.global [%r0], [%rd0], 16;
    cp.async.commit_group;
    @%p0 cp.async.cg.shared.global [%r0+16], [%rd0+16], 16;
    cp.async.commit_group;";
const WAIT: &str = "cp.async.wait_group 0;";

/// Runs [`START`] and then `statements`. Only thread 0 has `%p0`. Gives what it leaves in `%r2`, too.
fn run(statements: &[&str], options: Options) -> Result<(Report, u8), Box<Fault>> {
    let statements = statements.join("\n");
    let text = format!(
        "
.visible .entry copies(.param .align 8 .b8 copies_param_0[8])
{{
    .reg .pred %p<1>;
    .reg .b32 %r<3>;
    .reg .b64 %rd<1>;
    ld.param.b64 %rd0, [copies_param_0+0];
    mov.u32 %r0, 0;
    mov.u32 %r2, 0;
    mov.u32 %r1, %tid.x;
    setp.eq.b32 %p0, %r1, 0;
    {START}
    {statements}
    @%p0 st.global.u32 [%rd0+32], %r2;
    ret;
}}"
    );
    let module = Module::parse(&text).expect("it is PTX");
    let kernel = module.kernel("copies").expect("it is there").clone();
    let mut memory = Memory::new();
    let bytes = memory.add("bytes", Use::Scratch, &Vec::from_iter(0..36));
    let parameter = memory.address(bytes).to_le_bytes();
    let shape = Launch { blocks: 1, threads: 2, cluster_width: 1, shared_bytes: 64 };
    let report = launch(&mut memory, shape, options, move || kernel.run(&parameter))?;
    Ok((report, memory.bytes(bytes)[32]))
}

fn options() -> impl Iterator<Item = Options> {
    (0..20).map(|nth| Options::new(Schedule::nth(nth)))
}

#[track_caller]
fn stops(statements: &[&str], rule: Rule) {
    for options in options() {
        let Err(fault) = run(statements, options) else { panic!("no fault in {statements:?}") };
        assert_eq!(fault.rule, rule, "{statements:?}: {fault}");
    }
}

#[test]
fn a_wait_frees_the_older_groups_and_other_bytes_are_free_throughout() {
    let statements = [
        "@%p0 st.shared.u32 [%r0+32], %r1;",
        "cp.async.wait_group 1;",
        "@%p0 ld.shared.u32 %r2, [%r0+12];",
        "@%p0 cp.async.cg.shared.global [%r0], [%rd0], 16;",
        "cp.async.commit_group;",
        WAIT,
        "bar.sync 0;",
        "ld.shared.u32 %r1, [%r0+16];",
    ];
    for options in options() {
        assert_eq!(run(&statements, options).expect("no fault").1, 12);
    }
}

#[test]
fn a_block_must_not_exit_with_a_copy_in_flight() {
    stops(&[], Rule::CopyInFlight);
    stops(&["cp.async.wait_group 1;"], Rule::CopyInFlight);
    // No wait covers a copy that is in no group.
    stops(&["@%p0 cp.async.cg.shared.global [%r0+32], [%rd0], 16;", WAIT], Rule::CopyInFlight);
}

#[test]
fn the_destination_must_not_be_written_in_flight() {
    stops(&["@%p0 st.shared.u32 [%r0+28], %r1;", WAIT], Rule::CopyNotComplete);
    stops(&["@%p0 cp.async.cg.shared.global [%r0], [%rd0], 16;", WAIT], Rule::CopyNotComplete);
    // A barrier does not wait for copies.
    stops(&["bar.sync 0;", "@!%p0 st.shared.u32 [%r0], %r1;", "bar.sync 0;", WAIT], Rule::CopyNotComplete);
}

#[test]
fn the_destination_must_not_be_read_in_flight() {
    stops(&["cp.async.wait_group 1;", "@%p0 ld.shared.u32 %r2, [%r0+16];", WAIT], Rule::CopyNotComplete);
    stops(&["bar.sync 0;", "@!%p0 ld.shared.u32 %r2, [%r0];", "bar.sync 0;", WAIT], Rule::CopyNotComplete);
}

#[test]
fn a_bulk_copy_must_not_write_the_destination_in_flight() {
    let statements = [
        "@%p0 mbarrier.init.shared.b64 [%r0+48], 1;",
        "fence.proxy.async.shared::cta;",
        "@%p0 cp.async.bulk.shared::cluster.global.mbarrier::complete_tx::bytes [%r0+16], [%rd0], 32, [%r0+48];",
        WAIT,
    ];
    stops(&statements, Rule::CopyNotComplete);
}

#[test]
fn another_thread_needs_a_barrier_behind_the_wait() {
    for options in options() {
        let fault =
            run(&["bar.sync 0;", WAIT, "@!%p0 ld.shared.u32 %r2, [%r0];"], options).expect_err("a race");
        assert_matches!(fault.rule, Rule::Race | Rule::CopyNotComplete, "{fault}");
    }
}

#[test]
fn a_mutation_removes_a_wait() {
    let statements = ["cp.async.wait_group 1;", "@%p0 ld.shared.u32 %r2, [%r0];", WAIT];
    let options = Options::new(Schedule::nth(0));
    let (report, _) = run(&statements, options).expect("no fault");
    let waits = report.sites.iter().filter(|site| site.op == Op::CopyWait);
    let without = |&site| run(&statements, Options { mutation: Some(Mutation::Remove(site)), ..options });
    let rules: Vec<Rule> = waits.map(|site| without(site).expect_err("it is needed").rule).collect();
    assert_eq!(rules, [Rule::CopyNotComplete, Rule::CopyInFlight]);
}
