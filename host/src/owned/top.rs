//! [`Top`], which selects along one axis of an array and allocates its results.

use crate::cpu::try_filled_vec;
use crate::env::Env;
use crate::error::{BufferName, Error};
use crate::key::{Direction, Key, NanOrder};
use crate::request::select;
use crate::segments::Segments;
use crate::validate::check_buffer_len;

/// A simple top-k along one axis, which runs on the CPU and allocates its results.
///
/// It returns the `k` largest or smallest keys and their indices along the axis. The results are sorted best
/// first, and ties go to the smaller index. They have the same shape as the input, except that the size of
/// the axis is min(`k`, length).
///
/// ```
/// use cluster_topk::Top;
/// let keys = [3, 8, /**/ 9, 1, /**/ 4, 7];
/// assert_eq!(Top::largest(1).of(&keys, &[3, 2])?, (vec![8, 9, 7], vec![1, 0, 1]));
/// assert_eq!(Top::smallest(2).axis(0).of(&keys, &[3, 2])?, (vec![3, 1, 4, 7], vec![0, 1, 2, 2]));
/// # Ok::<(), cluster_topk::Error>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "nothing is selected before `of`"]
pub struct Top {
    direction: Direction,
    k: usize,
    axis: Option<usize>,
    nan_order: NanOrder,
    by_magnitude: bool,
}

impl Top {
    /// Selects the `k` largest or smallest keys, depending on `direction`.
    pub const fn new(direction: Direction, k: usize) -> Self {
        Self { direction, k, axis: None, nan_order: NanOrder::Largest, by_magnitude: false }
    }

    /// Selects the `k` largest keys.
    pub const fn largest(k: usize) -> Self {
        Self::new(Direction::Largest, k)
    }

    /// Selects the `k` smallest keys.
    pub const fn smallest(k: usize) -> Self {
        Self::new(Direction::Smallest, k)
    }

    /// Sets the axis to select along, counted from 0. The default is the last axis.
    pub const fn axis(self, axis: usize) -> Self {
        Self { axis: Some(axis), ..self }
    }

    /// Sets where NaNs rank among the keys. See [`Request::nan_order`](crate::Request::nan_order).
    pub const fn nan_order(self, nans: NanOrder) -> Self {
        Self { nan_order: nans, ..self }
    }

    /// Compares keys by absolute value, like [`Request::by_magnitude`](crate::Request::by_magnitude).
    ///
    /// The selected keys keep their signs.
    ///
    /// ```
    /// assert_eq!(cluster_topk::Top::largest(2).by_magnitude().of(&[3, -8, 5], &[3])?, (vec![-8, 5], vec![1, 2]));
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    pub const fn by_magnitude(self) -> Self {
        Self { by_magnitude: true, ..self }
    }

    /// Runs the selection on a row-major array of the given `shape`, and returns the keys and their indices.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NoSuchAxis`] if the axis does not exist, and [`Error::BufferTooShort`] if `keys` is
    /// too short for `shape`. It is also an error if the size of the axis, or the product of the other
    /// dimensions, exceeds 2^31 − 1.
    pub fn of<K: Key>(self, keys: &[K], shape: &[usize]) -> Result<(Vec<K>, Vec<usize>), Error> {
        let axis = self.resolve_axis(shape)?;
        let product =
            |dims: &[usize]| dims.iter().fold(1, |total: u128, &dim| total.saturating_mul(dim as u128));
        // Check the shape first, because it determines the size of the allocations.
        check_buffer_len(BufferName::Keys, product(shape), keys.len())?;
        if shape.contains(&0) {
            return Ok((Vec::new(), Vec::new()));
        }
        let [outer, inner] = [&shape[..axis], &shape[axis + 1..]].map(|dims| product(dims) as usize);
        let k = self.k.min(shape[axis]);
        let mut best = try_filled_vec(K::zeroed(), outer * k * inner)?;
        let mut indices = try_filled_vec(0, outer * k * inner)?;
        let segments = Segments::axis(keys, [outer, shape[axis], inner]);
        let request = select(self.direction, segments, k).keys_and_indices(&mut best, &mut indices);
        let request = if self.by_magnitude { request.by_magnitude() } else { request };
        request.nan_order(self.nan_order).run(&Env::cpu())?;
        Ok((best, indices))
    }

    /// Runs the selection on an ndarray array or view. Requires the `ndarray` feature.
    ///
    /// An array that is not contiguous in row-major order is copied first.
    ///
    /// ```
    /// use ndarray::array;
    /// let (best, indices) = cluster_topk::Top::largest(1).axis(0).of_array(&array![[3, 8], [9, 1]])?;
    /// assert_eq!((best, indices), (array![[9, 8]], array![[1, 0]]));
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`of`](Self::of).
    #[cfg(feature = "ndarray")]
    #[allow(clippy::type_complexity, reason = "the type is only a pair of arrays")]
    pub fn of_array<K: Key, D: ndarray::Dimension>(
        self,
        array: &ndarray::ArrayRef<K, D>,
    ) -> Result<(ndarray::Array<K, D>, ndarray::Array<usize, D>), Error> {
        let (axis, mut shape) = (self.resolve_axis(array.shape())?, array.raw_dim());
        shape[axis] = shape[axis].min(self.k);
        let (best, indices) =
            self.of(array.as_standard_layout().as_slice().unwrap_or_default(), array.shape())?;
        let message = "the length of the results matches this shape";
        let best = ndarray::Array::from_shape_vec(shape.clone(), best).expect(message);
        Ok((best, ndarray::Array::from_shape_vec(shape, indices).expect(message)))
    }

    /// Returns the axis to select along, which is the last one by default, and checks that it exists.
    #[inline]
    fn resolve_axis(self, shape: &[usize]) -> Result<usize, Error> {
        let (axis, axes) = (self.axis.unwrap_or(shape.len().saturating_sub(1)), shape.len());
        if axis < axes { Ok(axis) } else { Err(Error::NoSuchAxis { axis, axes }) }
    }
}
