//! A kernel that keeps a stream busy, so that a test can detect an operation that fails to wait for the
//! stream.

use cluster_topk::cudarc::driver::{CudaStream, result};
use core::ffi::c_void;
use std::ffi::CString;
use std::time::Duration;

/// One thread that waits for so many nanoseconds.
const KERNEL: &str = "
.version 7.0
.target sm_80
.address_size 64

.visible .entry slow(.param .u64 nanoseconds)
{
    .reg .b64 %rd<5>;
    .reg .pred %p<2>;
    ld.param.u64 %rd1, [nanoseconds];
    mov.u64 %rd2, %globaltimer;
WAIT:
    mov.u64 %rd3, %globaltimer;
    sub.u64 %rd4, %rd3, %rd2;
    setp.lt.u64 %p1, %rd4, %rd1;
    @%p1 bra WAIT;
    ret;
}
";

/// Enqueues a kernel that runs for `time`.
pub(crate) fn slow(stream: &CudaStream, time: Duration) {
    stream.context().bind_to_thread().expect("the context is there");
    let image = CString::new(KERNEL).expect("there is no zero byte in it");
    // SAFETY: the image is PTX that ends in a zero byte.
    let module =
        unsafe { result::module::load_data(image.as_ptr().cast()) }.expect("the kernel can be loaded");
    // SAFETY: the module was loaded just now and is never unloaded.
    let kernel =
        unsafe { result::module::get_function(module, c"slow".into()) }.expect("the kernel is there");
    let mut nanoseconds = time.as_nanos() as u64;
    let mut arguments = [(&raw mut nanoseconds).cast::<c_void>()];
    // SAFETY: the argument is what the kernel takes; it touches no memory.
    unsafe { result::launch_kernel(kernel, (1, 1, 1), (1, 1, 1), 0, stream.cu_stream(), &mut arguments) }
        .expect("the kernel can be launched");
}
