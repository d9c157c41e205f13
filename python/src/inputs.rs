//! The arrays that a call reads beside its keys: converted and copied where need be, and kept until the call
//! has been made.

use crate::argument::{Argument, Object};
use crate::array::{Array, Device, Dims};
use crate::buffer::{BorrowableMemory, Buffer};
use crate::dtype::{self, with_type};
use crate::framework::{ContiguousArray, Framework};
use cluster_topk::args::{Argument as _, DeferredSequence, LIMIT, LoweredArg};
use cluster_topk::{KeyType, Mask, PageTable, try_filled_vec};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyInt, PyList, PyTuple};

/// The elements of an argument.
#[derive(Clone, Copy)]
pub(crate) struct DtypeRule {
    /// The types that are accepted.
    accepted: &'static [KeyType],
    /// Those of them that the engine reads.
    engine_readable: &'static [KeyType],
    /// What the others, and lists, become.
    convert_to: KeyType,
}

impl DtypeRule {
    pub(crate) const INTEGERS: Self = Self {
        accepted: dtype::INTEGER_DTYPES,
        engine_readable: dtype::INTEGER_DTYPES,
        convert_to: KeyType::I64,
    };
    /// 64 bits, whatever their sign.
    pub(crate) const RAW_64_BITS: Self =
        Self { engine_readable: &[KeyType::I64, KeyType::U64], ..Self::INTEGERS };
    /// Not from uint64, which would wrap around.
    pub(crate) const INT64: Self = Self {
        accepted: &[
            KeyType::I64,
            KeyType::I32,
            KeyType::I16,
            KeyType::I8,
            KeyType::U32,
            KeyType::U16,
            KeyType::U8,
        ],
        engine_readable: &[KeyType::I64],
        convert_to: KeyType::I64,
    };
    /// Places in an array. Each further type would be compiled for each type of key, but uint64 would wrap
    /// around in a conversion.
    pub(crate) const OFFSETS: Self =
        Self { engine_readable: &[KeyType::I64, KeyType::I32, KeyType::U64], ..Self::INTEGERS };
    pub(crate) const INDICES: Self = Self { accepted: dtype::INDEX_DTYPES, ..Self::INTEGERS };
    pub(crate) const FLOAT32: Self =
        Self { accepted: &KeyType::ALL, engine_readable: &[KeyType::F32], convert_to: KeyType::F32 };
}

/// The types of a mask's words.
const MASK_WORD_DTYPES: &[KeyType] = &[KeyType::I32, KeyType::U32];

/// The keys that a mask is for.
#[derive(Clone, Copy)]
pub(crate) struct MaskedKeys<'s, 'py> {
    pub(crate) shape: &'s [usize],
    pub(crate) dim: usize,
    /// Those of a selection, which may say where its rows begin. They have been checked.
    pub(crate) options: Option<&'s Bound<'py, PyDict>>,
}

impl MaskedKeys<'_, '_> {
    /// Whether rows begin elsewhere than the keys do. Their words may then have any width, which bounds them.
    fn has_row_starts(self) -> PyResult<bool> {
        for name in ["starts", "offsets", "begins"] {
            if let Some(options) = self.options
                && options.get_item(name)?.is_some_and(|begins| !begins.is_none())
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// A mask or a page table.
#[derive(Clone, Copy)]
pub(crate) struct RowTable {
    elements: Buffer,
    /// The elements of a row.
    width: usize,
    /// Those from one row to the next, unless all rows of the keys share the only one.
    pitch: Option<usize>,
    /// Its row for each row of the keys.
    row_map: Option<Buffer>,
}

impl RowTable {
    /// See [`Buffer::unbounded`].
    pub(crate) fn unbounded(self) -> Self {
        Self { elements: self.elements.unbounded(), row_map: self.row_map.map(Buffer::unbounded), ..self }
    }

    /// That of the keys behind so many of their `rows`.
    pub(crate) fn skip_rows(self, rows: usize) -> Self {
        match self.row_map {
            Some(map) => Self { row_map: Some(map.skip(rows)), ..self },
            None => Self { elements: self.elements.skip(rows * self.pitch.unwrap_or(0)), ..self },
        }
    }

    pub(crate) const fn width(self) -> usize {
        self.width
    }

    /// For how many keys a row of a mask has bits.
    pub(crate) fn max_masked_keys(self) -> usize {
        self.width.saturating_mul(32).min(LIMIT as usize)
    }

    /// An endless table with at least so many `elements` in a row.
    pub(crate) fn with_min_width(self, elements: usize) -> Self {
        let width = self.width.max(elements);
        Self { width, pitch: self.pitch.map(|pitch| pitch.max(width)), ..self }
    }

    /// # Safety
    ///
    /// The buffers are as [`BorrowableMemory::read`] requires.
    pub(crate) unsafe fn as_mask<'a, M: BorrowableMemory>(self) -> Mask<'a, M> {
        // SAFETY: the caller's promise; words with a sign have the same bits.
        let words = unsafe { M::borrow_input::<u32>(self.elements) };
        let mask = match self.pitch {
            Some(pitch) => Mask::rows_with_pitch(words, self.width, pitch),
            None => Mask::shared(words),
        };
        let Some(map) = self.row_map else { return mask };
        // SAFETY: the caller's promise; the buffer has chosen the type.
        with_type!(map.dtype, T in integers => mask.row_map(unsafe { M::borrow_input::<T>(map) }))
    }

    /// # Safety
    ///
    /// As above.
    pub(crate) unsafe fn as_page_table<'a, M: BorrowableMemory>(self) -> PageTable<'a, M> {
        let Self { elements, width, row_map, .. } = self;
        let table = with_type!(elements.dtype, T in integers => {
            // SAFETY: the caller's promise; the buffer has chosen the type.
            PageTable::rows(unsafe { M::borrow_input::<T>(elements) }, width)
        });
        let Some(map) = row_map else { return table };
        // SAFETY: as above.
        with_type!(map.dtype, T in integers => table.row_map(unsafe { M::borrow_input::<T>(map) }))
    }
}

/// A number for each row that is at most `most`, or that number for all.
///
/// # Safety
///
/// The buffer is as [`BorrowableMemory::read`] requires.
pub(crate) unsafe fn lower_with_max<'a, M: BorrowableMemory>(
    each: Option<Buffer>,
    most: usize,
) -> LoweredArg<'a, M> {
    // SAFETY: the caller's promise.
    unsafe { lower_with_bounds(each, 0, most) }
}

/// The same with a lower bound.
///
/// # Safety
///
/// That of [`lower_with_max`].
pub(crate) unsafe fn lower_with_bounds<'a, M: BorrowableMemory>(
    each: Option<Buffer>,
    least: usize,
    most: usize,
) -> LoweredArg<'a, M> {
    let Some(each) = each else { return most.lower() };
    with_type!(each.dtype, T in integers => {
        // SAFETY: the caller's promise; the buffer has chosen the type.
        DeferredSequence::new(unsafe { M::borrow_input::<T>(each) }).bounds(least..=most).lower()
    })
}

/// The shape of `rows` with `length` elements each.
pub(crate) fn append_dim(rows: &[usize], length: usize) -> Dims {
    rows.iter().copied().chain([length]).collect()
}

/// The number of elements in an array of this shape, or `usize::MAX` if there are more.
pub(crate) fn element_count(shape: &[usize]) -> usize {
    shape.iter().fold(1, |count, &length| count.saturating_mul(length))
}

fn is_list_or_tuple(object: &Object<'_>) -> bool {
    object.is_instance_of::<PyList>() || object.is_instance_of::<PyTuple>()
}

/// The numbers of a list or a tuple of so many `int`. A framework takes longer to make an array of a few than
/// the CPU takes for a small call.
fn extract_int_list(given: &Object<'_>, count: usize) -> Option<Vec<i64>> {
    if !is_list_or_tuple(given) || given.len().ok()? != count {
        return None;
    }
    let mut numbers = try_filled_vec(0, count).ok()?;
    for (nth, number) in numbers.iter_mut().enumerate() {
        *number = given.get_item(nth).ok()?.cast_exact::<PyInt>().ok()?.extract().ok()?;
    }
    Some(numbers)
}

/// Whether an argument that may be a number is none. An array of one element is a number to Python, too, by a
/// copy from its device.
pub(crate) fn is_array(argument: &Argument<'_>) -> PyResult<bool> {
    let value = &argument.value;
    // From NumPy 2.6 on its numbers have `__dlpack__`, too. Only arrays have `__len__`.
    Ok(is_list_or_tuple(value)
        || value.hasattr(pyo3::intern!(value.py(), "__dlpack__"))?
            && value.hasattr(pyo3::intern!(value.py(), "__len__"))?)
}

pub(crate) struct CallInputs<'f, 'py> {
    pub(crate) framework: &'f Framework<'py>,
    arrays: Vec<Array<'py>>,
    /// The numbers of lists for which the framework has made no array.
    int_lists: Vec<Vec<i64>>,
}

impl<'f, 'py> CallInputs<'f, 'py> {
    pub(crate) const fn new(framework: &'f Framework<'py>) -> Self {
        Self { framework, arrays: Vec::new(), int_lists: Vec::new() }
    }

    pub(crate) fn keep_alive(&mut self, array: Array<'py>) {
        self.arrays.push(array);
    }

    pub(crate) fn overlaps(&self, output: Buffer) -> bool {
        self.arrays.iter().filter_map(|array| array.buffer).any(|input| input.overlaps(output))
    }

    pub(crate) fn keep_contiguous(&mut self, array: Array<'py>) -> PyResult<Buffer> {
        let ContiguousArray { array, buffer } = self.framework.make_contiguous(array)?;
        self.keep_alive(array);
        Ok(buffer)
    }

    /// An array, or that of a list. A broadcast is not copied yet, so that its shape can be refused first.
    pub(crate) fn import_array_or_list(
        &self,
        argument: &Argument<'py>,
        elements: DtypeRule,
    ) -> PyResult<Array<'py>> {
        let given = if is_list_or_tuple(&argument.value) {
            self.framework.array_from_list(argument, elements.convert_to)?
        } else {
            argument.value.clone()
        };
        self.framework.import(argument.name, given, elements.accepted)
    }

    /// Its elements as the engine reads them.
    pub(crate) fn convert_for_engine(&mut self, array: Array<'py>, elements: DtypeRule) -> PyResult<Buffer> {
        let is_read = elements.engine_readable.contains(&array.dtype);
        self.keep_contiguous(if is_read {
            array
        } else {
            self.framework.convert_dtype(&array, elements.convert_to)?
        })
    }

    pub(crate) fn import_with_shape(
        &mut self,
        argument: Argument<'py>,
        shape: &[usize],
        elements: DtypeRule,
    ) -> PyResult<Buffer> {
        if let (Device::Cpu, KeyType::I64, &[count]) = (self.framework.device, elements.convert_to, shape)
            && let Some(numbers) = extract_int_list(&argument.value, count)
        {
            let address = numbers.as_ptr().expose_provenance();
            self.int_lists.push(numbers);
            return Ok(Buffer { address, len: count, dtype: KeyType::I64 });
        }
        let array = self.import_array_or_list(&argument, elements)?;
        array.check_shape(shape)?;
        self.convert_for_engine(array, elements)
    }

    /// Booleans of the shape `rows`, as bytes.
    pub(crate) fn import_flags(&mut self, argument: Argument<'py>, rows: &[usize]) -> PyResult<Buffer> {
        let value = self.framework.view_bools_as_bytes(&argument)?;
        let bytes = self.framework.import(argument.name, value, &[KeyType::U8])?;
        bytes.check_shape(rows)?;
        self.keep_contiguous(bytes)
    }

    /// An array of the shape `rows`, or one without dimensions for all rows, and whether it is that.
    pub(crate) fn import_per_row_or_shared(
        &mut self,
        argument: Argument<'py>,
        rows: &[usize],
        elements: DtypeRule,
    ) -> PyResult<(Buffer, bool)> {
        let array = self.import_array_or_list(&argument, elements)?;
        let is_shared = array.shape.is_empty();
        array.check_shape(if is_shared { &[] } else { rows })?;
        Ok((self.convert_for_engine(array, elements)?, is_shared))
    }

    pub(crate) fn import_mask(
        &mut self,
        (mask, row_map): (Argument<'py>, Option<Argument<'py>>),
        rows: &[usize],
        keys: MaskedKeys<'_, 'py>,
    ) -> PyResult<RowTable> {
        let words = match self.try_import_packed_mask(&mask, keys)? {
            Some(words) => words,
            None => {
                let made = self.framework.mask_words(&mask.value, keys, row_map.is_some())?;
                if made.is_instance_of::<PyTuple>() {
                    return self.import_overlapping_mask(made.extract()?, rows);
                }
                self.framework.import(mask.name, made, MASK_WORD_DTYPES)?
            }
        };
        let is_shared = words.shape.len() == 1;
        let row_map = self.import_row_map(&words, is_shared, row_map, rows)?;
        let width = words.shape.last().copied().unwrap_or(1);
        // A slice of a wider buffer is read in place.
        if let (false, Some(elements), Some(pitch)) = (is_shared, words.buffer, words.row_pitch()) {
            self.keep_alive(words);
            return Ok(RowTable { elements, width, pitch: Some(pitch), row_map });
        }
        Ok(RowTable {
            elements: self.keep_contiguous(words)?,
            width,
            pitch: (!is_shared).then_some(width),
            row_map,
        })
    }

    /// A mask that needs no step in Python: words of a width that its rows take.
    fn try_import_packed_mask(
        &self,
        mask: &Argument<'py>,
        keys: MaskedKeys<'_, 'py>,
    ) -> PyResult<Option<Array<'py>>> {
        let Ok(words) = self.framework.import(mask.name, mask.value.clone(), MASK_WORD_DTYPES) else {
            return Ok(None);
        };
        let Some(&width) = words.shape.last() else { return Ok(None) };
        let needed = keys.shape.get(keys.dim).map_or(1, |length| length.div_ceil(32));
        Ok((width == needed || keys.has_row_starts()?).then_some(words))
    }

    /// The mask that `Overlapping` of `_arguments/shifted.py` describes. A row of it begins at every word.
    fn import_overlapping_mask(
        &mut self,
        (words, first_words, width): (Object<'py>, Object<'py>, usize),
        rows: &[usize],
    ) -> PyResult<RowTable> {
        let row_map =
            self.import_with_shape(Argument::new("mask", first_words), rows, DtypeRule::INTEGERS)?;
        let elements = self.keep_contiguous(self.framework.import("mask", words, MASK_WORD_DTYPES)?)?;
        Ok(RowTable { elements, width, pitch: Some(1), row_map: Some(row_map) })
    }

    pub(crate) fn import_page_table(
        &mut self,
        (table, row_map): (Argument<'py>, Option<Argument<'py>>),
        rows: &[usize],
    ) -> PyResult<RowTable> {
        let table = self.import_array_or_list(&table, DtypeRule::INTEGERS)?;
        let row_map = self.import_row_map(&table, false, row_map, rows)?;
        let width = table.shape.last().copied().unwrap_or(1);
        Ok(RowTable { elements: self.keep_contiguous(table)?, width, pitch: Some(width), row_map })
    }

    /// Refuses a `table` whose shape does not go with its row map, or without one with the `rows` of the keys.
    fn import_row_map(
        &mut self,
        table: &Array<'py>,
        is_shared: bool,
        row_map: Option<Argument<'py>>,
        rows: &[usize],
    ) -> PyResult<Option<Buffer>> {
        match &row_map {
            _ if is_shared => {}
            None => table.check_shape(&append_dim(rows, table.shape.last().copied().unwrap_or(1)))?,
            Some(_) if table.shape.len() == 2 => {}
            Some(map) => {
                let name = table.name;
                let shape = &table.shape;
                let map = map.name;
                let text = format!("{name} has the shape {shape:?}: with {map} it must have two dimensions");
                return Err(PyValueError::new_err(text));
            }
        }
        row_map.map(|map| self.import_with_shape(map, rows, DtypeRule::INTEGERS)).transpose()
    }
}
