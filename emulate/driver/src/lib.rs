//! The CUDA driver's C interface over an emulated GPU: tests of the host code run with it where there is no
//! GPU.
//!
//! A program loads this library in place of `libcuda.so`, and of NCCL. It runs the PTX that a program
//! loads, by `cluster-topk-emulated-ptx`, in launches of `cluster-topk-emulate`. That checks shared memory
//! and barriers in full, and accesses to device memory for their bounds and, from a launch's first write to a
//! buffer on, for races. If `EMULATED_PROFILE` names a directory, it prints how many instructions each launch
//! has executed, and records its work there.
//!
//! | variable | default | what it sets |
//! | --- | --- | --- |
//! | `EMULATED_DEVICES` | 1 | the number of devices |
//! | `EMULATED_GPU` | | one of [`GPUS`], which sets the defaults of the next three |
//! | `EMULATED_CAPABILITY` | 90 | their compute capability, from which their shared memory follows |
//! | `EMULATED_MULTIPROCESSORS` | 8 | their multiprocessors |
//! | `EMULATED_CLUSTER_WIDTH` | 16 | the most blocks of a cluster |
//! | `EMULATED_GIB` | 1 | their memory, in GiB |
//! | `EMULATED_FREE_MULTIPROCESSORS` | all | those that no other kernel holds for ever. Each runs one block at a time |
//! | `EMULATED_CALLS_BACK_IN_PLACE` | 0 | with 1 the destructor of a user object runs on the thread that releases it |
//! | `EMULATED_RUNS_KERNELS` | 1 | with 0 launches and fills are only checked, so their buffers need not exist |
//! | `EMULATED_RELEASES_WAIT` | 1 | with 0 `cuMemFree` and `cuModuleUnload` wait for nothing, as CUDA allows |
//! | `EMULATED_MUTATIONS` | | a file: launches run again without each barrier, as `mutation.rs` says |
//! | `EMULATED_MUTATED` | all | a text that names the kernels whose launches do |
//! | `EMULATED_DRIVER_VERSION` | 13000 | the driver's version |
//! | `EMULATED_JIT_FAILS` | | a text: PTX that contains it is not compiled |
//! | `EMULATED_LOADS_CUBINS` | 0 | it refuses every cubin, so that the library falls back to PTX. With 1 it loads those that fit the device, but cannot launch their kernels |
//! | `EMULATED_CUBIN_FAILS` | | the name of a kernel: a cubin that has it is refused even so |
//! | `EMULATED_IMAGES` | | a file that gets a line for each cubin or PTX that a program offers |
//! | `EMULATED_TIMES` | | how long the launches of a graph take: `times.rs` |
//! | `EMULATED_FAULTS` | | kernels that fail, hang or write nothing: `faults.rs` |
//! | `EMULATED_NAME` | emulated GPU | the name of the devices |
//! | `EMULATED_PEERS` | | how the other ranks of NCCL fail: `api/nccl.rs` |
//!
//! A program that would wait for ever on a GPU is aborted with a message, unless a test has dictated the
//! hang.
//!
//! # What is checked
//!
//! Missing synchronisation between streams. **A kernel starts only when something waits for it**; copies,
//! fills and frees run as soon as the work that they must follow is done. So if a program frees or overwrites
//! a buffer on another stream without waiting for the kernel, that happens before the kernel reads the
//! buffer, every time. Addresses are never reused: a kernel that accesses freed memory fails with a
//! message, and later calls return `CUDA_ERROR_ILLEGAL_ADDRESS`, as on a GPU.
//!
//! | file | contents |
//! | --- | --- |
//! | `api` | the exported functions |
//! | `device`, `driver` | what the device allows; its state: memory, modules, contexts |
//! | `image` | the PTX and the cubins that it takes |
//! | `stream` | streams, events, and when work is done |
//! | `capture` | captures into graphs |
//! | `launch`, `mutation` | checks of a launch, and the launch itself; the same without a barrier |
//! | `work` | what launches execute and read, for profiles and tests |
//! | `place` | how a program gets this driver |
//!
//! # What is missing
//!
//! The driver has only the functions that cudarc's safe API, the library and its tests call. There is no
//! managed memory, no explicit memory pool, no texture, and no time but what a test dictates. A program that
//! calls a missing function stops with an error that names it.

#![allow(unsafe_code, reason = "a C interface")]

mod api;
mod capture;
mod device;
mod driver;
mod faults;
mod image;
mod launch;
mod mutation;
mod place;
mod stream;
mod times;
mod work;
pub use device::{Device, GPUS};
pub use place::{LIBRARY_VARIABLE, is_available, library, place};

#[cfg(test)]
mod tests;
