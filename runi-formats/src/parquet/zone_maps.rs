//! Zone maps: the bounds and null counts of a source's fields in each row group or page, converted
//! to the types of the contract.
//!
//! See [statistics](https://parquet.apache.org/docs/file-format/metadata/) and the
//! [page index](https://parquet.apache.org/docs/file-format/pageindex/).

use super::read::ParquetFile;
use super::split::ParquetSplit;
use super::verification::{Reliance, ReliedFields};
use crate::typed::guarded;
use crate::typed::layout::{ColumnSource, Conversion, cast_exactly};
use arrow::array::{Array, ArrayRef, UInt64Array, new_null_array};
use arrow::compute::concat;
use arrow::compute::kernels::cmp::gt;
use arrow::datatypes::{DataType, SchemaRef};
use parquet::arrow::arrow_reader::statistics::StatisticsConverter;
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions};
use parquet::basic::{SortOrder, Type as PhysicalType};
use parquet::file::metadata::{
    ColumnChunkMetaData, PageIndexPolicy, ParquetMetaDataReader, RowGroupMetaData,
};
use runi_io::StorageError;
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

/// The statistics of one field in consecutive zones of rows. All arrays have one entry per zone,
/// which is null if it is unknown. Deleted rows count.
#[derive(Debug, Clone)]
pub struct ZoneMap {
    pub rows: UInt64Array,
    pub nulls: UInt64Array,
    /// Long strings are truncated, so the bounds need not be values. Floats have none, because
    /// writers ignore `NaN`.
    pub min: ArrayRef,
    pub max: ArrayRef,
}

impl ZoneMap {
    fn unknown(rows: UInt64Array, ty: &DataType) -> Self {
        let bounds = new_null_array(ty, rows.len());
        Self {
            nulls: UInt64Array::new_null(rows.len()),
            rows,
            min: Arc::clone(&bounds),
            max: bounds,
        }
    }

    /// Whether no zone can contain a null.
    pub fn has_no_nulls(&self) -> bool {
        let mut zones = self.nulls.iter().zip(self.rows.values());
        zones.all(|(nulls, rows)| nulls == Some(0) || *rows == 0)
    }

    /// Whether each zone that may contain a value has both bounds.
    pub fn is_bounded(&self) -> bool {
        let zones = self.nulls.iter().zip(self.rows.values());
        zones.enumerate().all(|(zone, (nulls, rows))| {
            let is_empty = *rows == 0 || nulls == Some(*rows);
            is_empty || self.min.is_valid(zone) && self.max.is_valid(zone)
        })
    }

    /// The first zone that has values, and a minimum above its maximum.
    pub fn first_inverted(&self) -> Option<usize> {
        let inverted = gt(&self.min, &self.max).ok()?;

        let mut zones = self.nulls.iter().zip(self.rows.values()).zip(&inverted);
        zones.position(|((nulls, rows), is_inverted)| {
            let is_empty = *rows == 0 || nulls == Some(*rows);
            !is_empty && is_inverted == Some(true)
        })
    }

    /// Converts the bounds of a column to the type of its field.
    fn cast(self, ty: &DataType) -> Option<Self> {
        Some(Self {
            min: cast_exactly(&self.min, ty).ok()?.array,
            max: cast_exactly(&self.max, ty).ok()?.array,
            ..self
        })
    }

    fn concat(parts: &[Self]) -> Option<Self> {
        let bounds = |bound: fn(&Self) -> &dyn Array| {
            concat(&parts.iter().map(bound).collect::<Vec<_>>()).ok()
        };
        Some(Self {
            rows: parts.iter().flat_map(|part| &part.rows).collect(),
            nulls: parts.iter().flat_map(|part| &part.nulls).collect(),
            min: bounds(|part| &*part.min)?,
            max: bounds(|part| &*part.max)?,
        })
    }
}

/// What the footers say about a source. Fields are given by their index in its schema.
#[derive(Debug)]
pub struct ParquetCatalog {
    schema: SchemaRef,
    files: Vec<Arc<ParquetFile>>,
    splits: Vec<ParquetSplit>,
    row_groups: Vec<OnceLock<ZoneMap>>,
    relied: Arc<ReliedFields>,
}

impl ParquetCatalog {
    pub(super) fn new(schema: SchemaRef, files: &[Arc<ParquetFile>]) -> Self {
        let relied = Arc::<ReliedFields>::default();
        Self {
            row_groups: schema.fields().iter().map(|_| OnceLock::new()).collect(),
            schema,
            files: files.to_vec(),
            splits: ParquetSplit::of_files(files, &relied),
            relied,
        }
    }

    pub fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    /// All row groups, in the order of the source.
    pub fn splits(&self) -> &[ParquetSplit] {
        &self.splits
    }

    /// The number of rows that are not deleted.
    pub fn rows(&self) -> u64 {
        self.splits.iter().map(|split| split.rows() as u64).sum()
    }

    /// Whether a name identifies a file. The pages of a connector may share theirs.
    pub fn has_unique_file_names(&self) -> bool {
        let names: BTreeSet<&str> = self.files.iter().map(|file| &*file.file.name).collect();
        names.len() == self.files.len()
    }

    /// Whether every stored value of a field fits its type.
    pub fn converts_exactly(&self, field: usize) -> bool {
        let ty = self.schema.field(field).data_type();
        let mut files = self.files.iter();
        files.all(|file| file.converts_exactly(field, ty))
    }

    /// Whether the types of the columns alone show that every value of a field fits its type.
    pub fn converts_losslessly(&self, field: usize) -> bool {
        let ty = self.schema.field(field).data_type();
        let mut files = self.files.iter();
        files.all(|file| matches!(file.conversion(field, ty), Conversion::Lossless))
    }

    /// Records that the result of a run depends on the statistics of a field. From now on, reading
    /// the field fails if its values contradict them.
    pub fn rely_on(&self, field: usize, reliance: Reliance) {
        self.relied.add(field, reliance);
    }

    /// Checks the statistics of the fields that were passed to [`Self::rely_on`].
    ///
    /// # Errors
    /// When their bounds are [inverted](ZoneMap::first_inverted) in a row group.
    pub fn check_statistics(&self) -> Result<(), StorageError> {
        for (field, reliance) in self.relied.select(|_| true) {
            let zones = self
                .row_groups(field)
                .filter(|_| reliance > Reliance::NullCounts);
            let zone = zones.and_then(ZoneMap::first_inverted);
            if let Some(split) = zone.and_then(|zone| self.splits.get(zone)) {
                return Err(split.wrong_statistics(self.schema.field(field).name()));
            }
        }
        Ok(())
    }

    /// The zone map of a field, with one zone for each of [`Self::splits`].
    pub fn row_groups(&self, field: usize) -> Option<&ZoneMap> {
        let cached = self.row_groups.get(field)?;
        let ty = self.schema.field(field).data_type();

        Some(cached.get_or_init(|| {
            let of_file = |file: &Arc<ParquetFile>| {
                let known = file.converts_exactly(field, ty);
                let zones = known.then(|| file.row_group_zones(field, ty)).flatten();
                zones.unwrap_or_else(|| ZoneMap::unknown(file.row_group_rows(), ty))
            };
            let parts: Vec<ZoneMap> = self.files.iter().map(of_file).collect();

            ZoneMap::concat(&parts).unwrap_or_else(|| {
                let rows = self.splits.iter().map(|split| split.stored_rows() as u64);
                ZoneMap::unknown(rows.collect(), ty)
            })
        }))
    }

    /// The zone map of a field with one zone for each page of `split`. `None` without a usable page
    /// index. The first call for a file reads its index.
    pub fn pages(&self, split: &ParquetSplit, field: usize) -> Option<ZoneMap> {
        let (file, ty) = (&split.file, self.schema.field(field).data_type());
        let chunk = *split.chunks_of_field(field).first()?;
        let is_usable = chunk.column_index_offset().is_some()
            && chunk.crypto_metadata().is_none()
            && has_bounds(ty)
            && has_ordered_bounds(chunk)
            && !file.is_converted(field)
            && file.converts_exactly(field, ty);
        if !is_usable {
            return None;
        }

        let metadata = file.page_index()?.metadata();
        let (columns, offsets) = (metadata.column_index()?, metadata.offset_index()?);
        let converter = file.converter(field)?;
        let group = [split.index];
        let read = || {
            let rows = converter.data_page_row_counts(offsets, metadata.row_groups(), &group);
            Some(ZoneMap {
                rows: rows.ok()??,
                nulls: converter
                    .data_page_null_counts(columns, offsets, &group)
                    .ok()?,
                min: converter.data_page_mins(columns, offsets, &group).ok()?,
                max: converter.data_page_maxes(columns, offsets, &group).ok()?,
            })
        };
        let mut zones = guarded("", "", || Ok(read())).ok()??;

        let rows = zones.rows.values().iter().copied();
        let is_consistent = rows.fold(0, u64::saturating_add) == split.stored_rows() as u64
            && [zones.nulls.len(), zones.min.len(), zones.max.len()] == [zones.rows.len(); 3];
        if !is_consistent {
            return None;
        }

        let pages = zones.nulls.iter().zip(zones.rows.values()).enumerate();
        zones.nulls = pages
            .map(|(page, (nulls, rows))| plausible_nulls(nulls?, *rows, zones.min.is_valid(page)))
            .collect();
        zones.cast(ty)
    }

    /// The approximate size of a field after decoding, in bytes.
    pub fn decoded_bytes(&self, field: usize) -> u64 {
        let ty = self.schema.field(field).data_type();
        if let Some(width) = ty.primitive_width() {
            return self.rows().saturating_mul(width as u64);
        }

        // A string view has 16 bytes, in addition to a long value.
        let of_split = |split: &ParquetSplit| {
            let root = split.file.typed.layout.root_of(field);
            split.decoded_bytes(root.as_slice()) + 8 * split.rows() as u64
        };
        self.splits
            .iter()
            .map(of_split)
            .fold(0, u64::saturating_add)
    }

    /// An estimate of the number of distinct values, if there are so few that one row group
    /// probably has all of them.
    pub fn few_distinct_values(&self, field: usize) -> Option<u64> {
        let split = self.splits.iter().max_by_key(|split| split.stored_rows())?;
        let chunk = *split.chunks_of_field(field).first()?;
        let distinct = chunk.statistics()?.distinct_count_opt()?;

        let is_complete = self.splits.len() == 1 || distinct <= split.stored_rows() as u64 / 20;
        (is_complete && distinct > 0).then_some(distinct)
    }
}

impl ParquetSplit {
    pub(super) fn chunks_of_field(&self, field: usize) -> Vec<&ColumnChunkMetaData> {
        let schema = self.file.metadata.parquet_schema();
        let root = self.file.typed.layout.root_of(field);
        let leaves = self
            .metadata()
            .columns()
            .iter()
            .zip(0..schema.num_columns());
        leaves
            .filter(|(_, leaf)| Some(schema.get_column_root_idx(*leaf)) == root)
            .map(|(chunk, _)| chunk)
            .collect()
    }
}

impl ParquetFile {
    fn conversion(&self, field: usize, ty: &DataType) -> Conversion {
        let layout = &self.typed.layout;
        match layout.origin(field) {
            Some(ColumnSource::Nothing) => Conversion::Lossless,
            Some(ColumnSource::Constant(constant)) if constant.value().is_some() => {
                Conversion::Lossless
            }
            Some(ColumnSource::Column(_)) => {
                let root = layout.root_of(field);
                let stored = root.and_then(|root| self.metadata.schema().fields().get(root));
                let stored = stored.filter(|stored| !self.calendar.affects(stored.name()));
                stored.map_or(Conversion::Other, |stored| {
                    let converted = self.logical_types.converted_type(stored.name());
                    Conversion::between(converted.unwrap_or(stored.data_type()), ty)
                })
            }
            _ => Conversion::Other,
        }
    }

    /// Whether a field is converted to its logical type, so that the stored bounds are not its bounds.
    fn is_converted(&self, field: usize) -> bool {
        let root = self.typed.layout.root_of(field);
        let stored = root.and_then(|root| self.metadata.schema().fields().get(root));
        stored.is_some_and(|stored| self.logical_types.converted_type(stored.name()).is_some())
    }

    fn converts_exactly(&self, field: usize, ty: &DataType) -> bool {
        match self.conversion(field, ty) {
            Conversion::Lossless => true,
            // A bound that does not fit becomes null.
            Conversion::WithinRange => {
                let zones = self.row_group_zones(field, ty);
                zones.is_some_and(|zones| zones.is_bounded())
            }
            Conversion::Other => false,
        }
    }

    fn row_group_rows(&self) -> UInt64Array {
        let groups = self.metadata.metadata().row_groups().iter();
        groups.map(|group| group.num_rows().max(0) as u64).collect()
    }

    /// Only valid for a field that converts exactly.
    fn row_group_zones(&self, field: usize, ty: &DataType) -> Option<ZoneMap> {
        let mut zones = ZoneMap::unknown(self.row_group_rows(), ty);
        let no_nulls = UInt64Array::from(vec![0; zones.rows.len()]);

        match self.typed.layout.origin(field)? {
            ColumnSource::Constant(constant) if constant.value()?.is_valid(0) => {
                zones.nulls = no_nulls;
                if has_bounds(ty) {
                    zones.min = constant.repeat(zones.rows.len()).ok()?.array;
                    zones.max = Arc::clone(&zones.min);
                }
                return Some(zones);
            }
            ColumnSource::Constant(_) | ColumnSource::Nothing => {
                zones.nulls = zones.rows.clone();
                return Some(zones);
            }
            _ => {}
        }

        let converter = self.converter(field)?;
        let groups = self.metadata.metadata().row_groups();
        let stored = converter.arrow_field();
        let leaf = converter.parquet_column_index();
        let leaf = leaf.filter(|_| !stored.data_type().is_nested());

        if !stored.is_nullable() {
            zones.nulls = no_nulls;
        } else if let Some(leaf) = leaf {
            let of_group = |(group, rows): (&RowGroupMetaData, &u64)| {
                null_count(group.columns().get(leaf)?, *rows)
            };
            zones.nulls = groups
                .iter()
                .zip(zones.rows.values())
                .map(of_group)
                .collect();
        }

        let is_ordered = |leaf: usize| {
            let mut chunks = groups.iter().map(|group| group.columns().get(leaf));
            chunks.all(|chunk| chunk.is_some_and(has_ordered_bounds))
        };
        if !has_bounds(ty) || self.is_converted(field) || !leaf.is_some_and(is_ordered) {
            return Some(zones);
        }

        let read = || {
            let min = converter.row_group_mins(groups).ok()?;
            Some((min, converter.row_group_maxes(groups).ok()?))
        };
        (zones.min, zones.max) = guarded("", "", || Ok(read())).ok()??;
        zones.cast(ty)
    }

    pub(super) fn converter(&self, field: usize) -> Option<StatisticsConverter<'_>> {
        let schema = self.metadata.schema();
        let stored = schema.fields().get(self.typed.layout.root_of(field)?)?;
        let converter =
            StatisticsConverter::try_new(stored.name(), schema, self.metadata.parquet_schema());
        Some(converter.ok()?.with_missing_null_counts_as_zero(false))
    }

    /// The metadata with the page index. `None` if that cannot be read, so that all pages are.
    fn page_index(&self) -> Option<&ArrowReaderMetadata> {
        let load = || {
            let footer = self.metadata.metadata().as_ref().clone();
            let mut reader = ParquetMetaDataReader::new_with_metadata(footer)
                .with_page_index_policy(PageIndexPolicy::Optional);
            reader.read_page_indexes(&self.file.open().ok()?).ok()?;

            let options = ArrowReaderOptions::new().with_schema(Arc::clone(self.metadata.schema()));
            ArrowReaderMetadata::try_new(Arc::new(reader.finish().ok()?), options).ok()
        };

        let load = || guarded("", "", || Ok(load())).ok().flatten();
        self.page_index.get_or_init(load).as_ref()
    }

    pub(super) fn loaded_page_index(&self) -> Option<&ArrowReaderMetadata> {
        self.page_index.get()?.as_ref()
    }
}

/// The null count of a column chunk with this number of `rows`, if it is known and plausible.
pub(super) fn null_count(chunk: &ColumnChunkMetaData, rows: u64) -> Option<u64> {
    let statistics = chunk.statistics()?;
    let has_bounds = statistics.min_bytes_opt().is_some() || statistics.max_bytes_opt().is_some();
    plausible_nulls(statistics.null_count_opt()?, rows, has_bounds)
}

/// A zone with bounds has a value. Some writers count each null several times
/// ([Polars](https://github.com/pola-rs/polars/issues/29321)), and so can claim that it has none.
fn plausible_nulls(nulls: u64, rows: u64, has_bounds: bool) -> Option<u64> {
    (nulls < rows || nulls == rows && !has_bounds).then_some(nulls)
}

/// Whether Parquet orders the values of a type as SQL does.
pub(super) fn has_bounds(ty: &DataType) -> bool {
    use DataType::{Boolean, Date32, Decimal128, Time32, Time64, Timestamp};
    ty.is_integer()
        || ty.is_string()
        || matches!(
            ty,
            Boolean | Date32 | Decimal128(..) | Time32(_) | Time64(_) | Timestamp(..)
        )
}

/// Old writers compared all values as signed, and bytes one by one
/// ([PARQUET-686](https://issues.apache.org/jira/browse/PARQUET-686)). `INT96` has no order.
pub(super) fn has_ordered_bounds(chunk: &ColumnChunkMetaData) -> bool {
    let is_legacy = chunk
        .statistics()
        .is_some_and(|found| found.is_min_max_deprecated() && found.min_bytes_opt().is_some());

    match chunk.column_type() {
        PhysicalType::INT96 => false,
        PhysicalType::BYTE_ARRAY | PhysicalType::FIXED_LEN_BYTE_ARRAY => !is_legacy,
        _ => !is_legacy || chunk.column_descr().sort_order() == SortOrder::SIGNED,
    }
}
