//! Tests kernels whose `bar.sync` is duplicated in both branches of a condition, as a compiler may emit it.

use cluster_topk_emulate::{Fault, Launch, Memory, Options, Rule, Schedule, Use, launch};
use cluster_topk_emulated_ptx::Module;

/// Lets the threads whose number has a bit of `mask` wait at another `bar.sync` than the others.
fn run(mask: u32) -> Result<(), Box<Fault>> {
    let text = format!(
        "
.visible .entry split(.param .align 8 .b8 split_param_0[8])
{{
    .reg .pred %p<2>;
    .reg .b32 %r<3>;
    mov.u32 %r1, %tid.x;
    and.b32 %r2, %r1, {mask};
    setp.eq.b32 %p1, %r2, 0;
    @%p1 bra $L_2;
    bar.sync 0;
    bra.uni $L_3;
$L_2:
    bar.sync 0;
$L_3:
    ret;
}}"
    );
    let module = Module::parse(&text).expect("it is PTX");
    let kernel = module.kernel("split").expect("it is there").clone();
    let mut memory = Memory::new();
    memory.add("nothing", Use::Scratch, &[0; 8]);
    let shape = Launch { blocks: 1, threads: 64, cluster_width: 1, shared_bytes: 0 };
    launch(&mut memory, shape, Options::new(Schedule::nth(0)), move || kernel.run(&[0; 8])).map(drop)
}

#[test]
fn lanes_of_a_warp_wait_at_one_barrier() {
    assert_eq!(run(1).expect_err("the branch divides warps").rule, Rule::Diverged);
    run(32).expect("the branch divides the block by warps");
}
