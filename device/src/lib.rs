//! The device code of cluster-topk.
//!
//! Start reading at [`select`], which has the nine selection algorithms. [`kernels`] lists the entry points,
//! and ARCHITECTURE.md describes how the modules are layered.
//!
//! # How the crate is compiled
//!
//! `cargo xtask device build` compiles the crate for `nvptx64-nvidia-cuda` several times. Kernels that need
//! clusters are compiled for sm_90, with the feature `cluster`. All other kernels are compiled for sm_80, and
//! also run on every newer GPU. The features `serving`, `prefill`, `columns` and `options` each select a
//! separate build, which has only those kernels. With `serving`, the feature `ascending` selects the serving
//! kernels that write their items by ascending index.
//!
//! For any other target, the crate is an ordinary library without entry points. The build tool reads
//! [`KERNELS`] from that library, and tests run the kernels' functions on the CPU with the crate
//! `cluster-topk-emulate`.
//!
//! # Rules for all modules except `arch`
//!
//! * Inside an `unsafe fn`, an operation that the function's own `# Safety` section covers needs no `unsafe`
//!   block. An `unsafe` block marks an operation that needs a further argument.
//! * Use shared memory, global memory, barriers and warp operations only through `arch`. Never create a
//!   reference into shared memory. Use the handles of `arch`, which are `Copy` and load and store by value.
//! * Leave no path to a panic. Do not index a slice with a run-time index, call `unwrap`, or divide by a
//!   run-time value that the compiler cannot prove to be nonzero. `cargo xtask device check` fails if a
//!   kernel can panic.
//! * Read a kernel's by-value parameters field by field. If they contain an array, do not index it with a
//!   run-time index. The compiler would then copy the parameters to local memory, which the same check
//!   rejects.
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
// Dynamic shared memory is accessible only through `core`'s intrinsics. Relying on internal features is
// acceptable because the crate is built with one known compiler version.
#![cfg_attr(target_arch = "nvptx64", allow(internal_features))]
#![allow(
    unsafe_op_in_unsafe_fn,
    clippy::multiple_unsafe_ops_per_block,
    reason = "an `unsafe fn` states its conditions once, in `# Safety`, instead of at every operation"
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

/// The panic handler that `no_std` requires. No kernel calls it, which `cargo xtask device check` verifies.
#[cfg(target_arch = "nvptx64")]
#[panic_handler]
fn panic(_: &core::panic::PanicInfo<'_>) -> ! {
    core::intrinsics::abort()
}
