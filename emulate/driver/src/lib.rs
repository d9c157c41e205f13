//! An implementation of the CUDA Driver API on an emulated GPU, for testing host code without a GPU.
//!
//! A program loads this library instead of `libcuda.so` and NCCL. The crate `cluster-topk-emulated-ptx`
//! interprets the program's PTX, and `cluster-topk-emulate` runs the threads. The emulator fully checks
//! shared memory and barriers. It checks all accesses to device memory against their bounds, and checks a
//! buffer for races once the launch has written to it.
//!
//! These environment variables configure the driver:
//!
//! | variable | default | what it sets |
//! | --- | --- | --- |
//! | `EMULATED_DEVICES` | 1 | the number of devices |
//! | `EMULATED_GPU` | | one of [`GPUS`], which sets the defaults of the next three variables |
//! | `EMULATED_CAPABILITY` | 90 | the compute capability, which also determines the shared memory |
//! | `EMULATED_MULTIPROCESSORS` | 8 | the number of SMs |
//! | `EMULATED_CLUSTER_WIDTH` | 16 | the maximum number of blocks per cluster |
//! | `EMULATED_GIB` | 1 | the device memory, in GiB |
//! | `EMULATED_FREE_MULTIPROCESSORS` | all | the number of SMs that no other kernel permanently occupies. Each runs one block at a time |
//! | `EMULATED_CALLS_BACK_IN_PLACE` | 0 | if 1, a user object's destructor runs on the thread that releases the object |
//! | `EMULATED_RUNS_KERNELS` | 1 | if 0, launches and fills are validated but not run, so their buffers need not exist |
//! | `EMULATED_RELEASES_WAIT` | 1 | if 0, `cuMemFree` and `cuModuleUnload` do not wait for pending work, which CUDA allows |
//! | `EMULATED_PROFILE` | | a directory. The driver prints each launch's instruction count, and records its work there (see `work.rs`) |
//! | `EMULATED_MUTATIONS` | | a file for the results of mutation testing, which this turns on (see `mutation.rs`) |
//! | `EMULATED_MUTATED` | all | the kernels to mutate, separated by spaces |
//! | `EMULATED_DRIVER_VERSION` | 13000 | the driver's version |
//! | `EMULATED_JIT_FAILS` | | a string. PTX that contains it fails to compile |
//! | `EMULATED_LOADS_CUBINS` | 0 | if 0, every cubin is rejected, so that the library falls back to PTX. If 1, cubins that match the device are loaded, but their kernels cannot be launched |
//! | `EMULATED_CUBIN_FAILS` | | a kernel's name. A cubin that contains this kernel is always rejected |
//! | `EMULATED_IMAGES` | | a file that gets a line for each cubin or PTX module that the program tries to load |
//! | `EMULATED_TIMES` | | the simulated times of the kernels in a graph (see `times.rs`) |
//! | `EMULATED_FAULTS` | | kernels that fail, hang or write nothing (see `faults.rs`) |
//! | `EMULATED_NAME` | emulated GPU | the name of the devices |
//! | `EMULATED_PEERS` | | how the other NCCL ranks fail (see `api/nccl.rs`) |
//!
//! A program that would hang on a GPU is aborted with a message, unless `EMULATED_FAULTS` asked for the hang.
//!
//! # What is checked
//!
//! The driver exposes missing synchronisation between streams. **A kernel starts only when something waits
//! for it**, whereas copies, fills and frees run as soon as their dependencies are done. So if a program
//! frees or overwrites a buffer on another stream without waiting for the kernel, that always happens before
//! the kernel reads the buffer. Addresses are never reused. A kernel that accesses freed memory therefore
//! fails with a message, and later calls return `CUDA_ERROR_ILLEGAL_ADDRESS`, as on a GPU.
//!
//! # Modules
//!
//! | module | contents |
//! | --- | --- |
//! | `api` | the exported functions |
//! | `device` | the limits of the emulated GPU |
//! | `driver` | the global state: memory, modules and contexts |
//! | `image` | loading PTX and cubins |
//! | `stream` | streams, events, and the order in which work runs |
//! | `capture` | capturing streams into graphs |
//! | `launch` | validating and running launches |
//! | `mutation` | running a launch again with a barrier removed |
//! | `faults`, `times` | injected faults and simulated times |
//! | `work` | recording what launches execute and read |
//! | `place` | building this library and installing it for a program |
//!
//! # What is missing
//!
//! The driver has only the functions that cudarc's safe API, the library and its tests call. It has no
//! managed memory, explicit memory pools or textures, and measures no real time. A program that calls a
//! missing function stops with an error that names it.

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
