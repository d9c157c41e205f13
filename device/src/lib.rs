//! The device code of cluster-topk.
//!
//! Start at [`select`], the eight algorithms. [`kernels`] lists the entry points. ARCHITECTURE.md describes
//! the layers.
//!
//! # How it is compiled
//!
//! `cargo xtask device build` compiles the crate for `nvptx64-nvidia-cuda` several times. Kernels that need
//! clusters are compiled for sm_90, with the feature `cluster`, and all others for sm_80, which every newer
//! GPU runs. The serving kernels of each kind, the prefill kernel and the options forms have builds of their
//! own. For any other target the crate is an ordinary library without entry points: the build tool reads
//! [`KERNELS`] from it, and tests run the kernels' functions in a launch of the `cluster-topk-emulate` crate.
//!
//! # Rules for code above `arch`
//!
//! * An `unsafe fn` whose operations rest on its own `# Safety` has no `unsafe` blocks. A block marks an
//!   operation that needs an argument of its own.
//! * Shared memory, global memory, barriers and warp operations only through `arch`; no reference into shared
//!   memory, ever: handles are `Copy` and give values.
//! * No path to a panic: no slice indexing by a run-time index, no `unwrap`, no division by a run-time value
//!   that the compiler cannot see to be non-zero. `cargo xtask device check` fails on one.
//! * A kernel's by-value parameter block is read field by field; indexing an array in it at run time would
//!   copy it to local memory. The check fails on that too.
#![no_std]
#![cfg_attr(
    target_arch = "nvptx64",
    feature(
        abi_ptx,
        abi_unadjusted,
        asm_experimental_arch,
        core_intrinsics,
        gpu_intrinsics,
        gpu_launch_sized_workgroup_mem,
        link_llvm_intrinsics,
        stdarch_nvptx
    )
)]
// `core`'s intrinsics are the only way to dynamic shared memory; the crate is built with one known compiler.
#![cfg_attr(target_arch = "nvptx64", allow(internal_features))]
#![allow(
    unsafe_op_in_unsafe_fn,
    clippy::multiple_unsafe_ops_per_block,
    reason = "a function whose operations rest on its own `# Safety` says that once"
)]

pub mod apps;
pub mod arch;
pub mod group;
pub mod kernels;
pub mod output;
pub mod primitives;
pub mod select;
pub mod sort;
pub mod source;
pub mod stages;
pub mod top_k;

pub use kernels::{KERNELS, Kernel};

/// The handler that `no_std` demands. No kernel reaches it: the device check fails on a call to it.
#[cfg(target_arch = "nvptx64")]
#[panic_handler]
fn panic(_: &core::panic::PanicInfo<'_>) -> ! {
    core::intrinsics::abort()
}
