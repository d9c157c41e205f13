//! Module images, which a program passes to `cuModuleLoadData`. An image is PTX or a cubin. The driver can
//! load a cubin, but cannot run its kernels.

use crate::device::Device;
use crate::driver::{DriverResult, setting};
use core::ffi::{CStr, c_void};
use cudarc::driver::sys::CUresult;
use std::fs::OpenOptions;
use std::io::Write;
use std::sync::Arc;

/// The driver's copy of a module's PTX or cubin.
#[derive(Clone, Debug)]
pub(crate) enum Image {
    Ptx(Arc<str>),
    /// The ELF file.
    Cubin(Arc<[u8]>),
}

const ELF_HEADER_BYTES: usize = 64;

impl Image {
    /// Copies an image, or rejects it if the emulated GPU cannot load it.
    ///
    /// # Safety
    ///
    /// `image` must point to a NUL-terminated string or to a complete ELF file.
    pub(crate) unsafe fn load(image: *const c_void) -> DriverResult<Self> {
        // SAFETY: the image is a NUL-terminated string or an ELF file, whose header contains a zero byte.
        let text = unsafe { CStr::from_ptr(image.cast()) }.to_string_lossy();
        if !text.starts_with("\x7fELF") {
            return Self::from_ptx(&text);
        }
        // SAFETY: the image starts with the ELF magic number, so the caller guarantees a complete ELF file.
        let header = unsafe { &*image.cast::<[u8; ELF_HEADER_BYTES]>() };
        // SAFETY: as above.
        Self::from_cubin(header, unsafe { core::slice::from_raw_parts(image.cast(), file_bytes(header)) })
    }

    fn from_ptx(text: &str) -> DriverResult<Self> {
        let target = text.lines().find_map(|line| line.strip_prefix(".target ")).unwrap_or("nothing");
        let waits = if text.contains("griddepcontrol.wait") { " that waits" } else { "" };
        record(&format!("PTX for {target}{waits}"));
        if !text.contains(".version") {
            return Err(CUresult::CUDA_ERROR_INVALID_IMAGE);
        }
        if target == "sm_90" && Device::get().capability < 90 {
            return Err(CUresult::CUDA_ERROR_INVALID_PTX);
        }
        if std::env::var("EMULATED_JIT_FAILS").is_ok_and(|part| text.contains(&part)) {
            return Err(CUresult::CUDA_ERROR_JIT_COMPILER_NOT_FOUND);
        }
        Ok(Self::Ptx(text.into()))
    }

    fn from_cubin(header: &[u8; ELF_HEADER_BYTES], file: &[u8]) -> DriverResult<Self> {
        let (made_for, capability) = (architecture(header), Device::get().capability);
        record(&format!("cubin for sm_{made_for}"));
        // According to the CUDA programming guide, a cubin needs the same major version and at least its
        // minor one.
        if made_for / 10 != capability / 10 || made_for > capability {
            return Err(CUresult::CUDA_ERROR_NO_BINARY_FOR_GPU);
        }
        let is_named = std::env::var("EMULATED_CUBIN_FAILS").is_ok_and(|kernel| has_kernel(file, &kernel));
        if setting("EMULATED_LOADS_CUBINS", 0) == 0 || is_named {
            return Err(CUresult::CUDA_ERROR_INVALID_IMAGE);
        }
        Ok(Self::Cubin(file.into()))
    }
}

/// Returns whether `cubin` has a code section for the kernel `name`.
pub(crate) fn has_kernel(cubin: &[u8], name: &str) -> bool {
    let section = format!(".text.{name}");
    cubin.split(|&byte| byte == 0).any(|string| string == section.as_bytes())
}

/// Reads the little-endian integer of `bytes` bytes at `offset` in the header.
fn field(header: &[u8; ELF_HEADER_BYTES], offset: usize, bytes: usize) -> usize {
    header[offset..offset + bytes].iter().rev().fold(0, |number, &byte| number << 8 | usize::from(byte))
}

/// Returns the size of a cubin, which ends with either its program header table or its section header table.
fn file_bytes(header: &[u8; ELF_HEADER_BYTES]) -> usize {
    let end_of =
        |start, size, count| field(header, start, 8) + field(header, size, 2) * field(header, count, 2);
    end_of(32, 54, 56).max(end_of(40, 58, 60))
}

/// The compute capability times ten. From version 8 of NVIDIA's ABI on it is the second byte of the flags.
fn architecture(header: &[u8; ELF_HEADER_BYTES]) -> u32 {
    let abi_version = header[8];
    header[if abi_version >= 8 { 49 } else { 48 }].into()
}

/// Adds a line to the file that `EMULATED_IMAGES` names.
fn record(image: &str) {
    let Some(path) = std::env::var_os("EMULATED_IMAGES") else { return };
    let file = OpenOptions::new().create(true).append(true).open(path);
    if let Err(error) = file.and_then(|mut file| file.write_all(format!("{image}\n").as_bytes())) {
        eprintln!("emulated driver: cannot write EMULATED_IMAGES: {error}");
    }
}
