//! Further buffers in the memory that the keys of a call lie in.

use cluster_topk::cudarc::driver::{CudaSlice, DeviceRepr};

/// A buffer in host or device memory, beside which others can be made.
pub trait Neighbour {
    /// A buffer in the same memory.
    type Buffer<T>;

    /// A buffer that starts with `numbers`.
    fn copied<T: DeviceRepr + Copy + Default>(&self, numbers: &[T]) -> Self::Buffer<T>;

    /// What `buffer` holds once the work on it is done.
    fn read(&self, buffer: &Self::Buffer<u32>) -> Vec<u32>;
}

impl<K> Neighbour for Vec<K> {
    type Buffer<T> = Vec<T>;

    fn copied<T: Copy>(&self, numbers: &[T]) -> Vec<T> {
        numbers.to_vec()
    }

    fn read(&self, buffer: &Vec<u32>) -> Vec<u32> {
        buffer.clone()
    }
}

impl<K> Neighbour for CudaSlice<K> {
    type Buffer<T> = CudaSlice<T>;

    fn copied<T: DeviceRepr + Copy + Default>(&self, numbers: &[T]) -> CudaSlice<T> {
        // A buffer of no elements has no address.
        let none = [T::default()];
        self.stream()
            .clone_htod(if numbers.is_empty() { &none[..] } else { numbers })
            .expect("the GPU has room")
    }

    fn read(&self, buffer: &CudaSlice<u32>) -> Vec<u32> {
        let numbers = self.stream().clone_dtoh(buffer).expect("the GPU failed");
        self.stream().synchronize().expect("the GPU failed");
        numbers
    }
}
