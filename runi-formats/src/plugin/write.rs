//! Writes the format of a plugin. It gets all rows at once, so the file does not depend on how they
//! were divided into batches.

use super::read::plugin_options;
use super::rows;
use crate::encode::columns::schema_of;
use crate::encode::{EncodeError, EncodedFile, FileEncoder, HashingOutput};
use arrow::array::{ArrayRef, RecordBatch};
use arrow::compute::concat_batches;
use arrow::datatypes::{FieldRef, SchemaRef};
use runi_io::batches::total_size;
use runi_model::ir::PluginType;
use runi_plugin::{PluginError, PluginFailure, PluginHost, PluginRequest};
use std::io::Write;
use std::sync::Arc;

pub(crate) struct PluginEncoder {
    output: HashingOutput,
    used: PluginType,
    schema: SchemaRef,
    batches: Vec<RecordBatch>,
    bytes: u64,
}

impl PluginEncoder {
    pub(crate) fn new(output: HashingOutput, fields: &[FieldRef], used: &PluginType) -> Self {
        Self {
            output,
            used: used.clone(),
            schema: schema_of(fields, &[]),
            batches: Vec::new(),
            bytes: 0,
        }
    }

    fn name(&self) -> String {
        format!("{}.write", self.used.name)
    }
}

impl FileEncoder for PluginEncoder {
    fn write(&mut self, columns: Vec<ArrayRef>, _: usize) -> Result<(), EncodeError> {
        self.bytes += columns.iter().map(total_size).sum::<u64>();
        if self.bytes > self.used.plugin.limits.memory {
            return Err(EncodeError::Plugin(Box::new(PluginError::new(
                &self.used.plugin,
                &self.name(),
                PluginFailure::Memory,
            ))));
        }
        self.batches
            .push(RecordBatch::try_new(Arc::clone(&self.schema), columns)?);
        Ok(())
    }

    fn finish(mut self: Box<Self>) -> Result<EncodedFile, EncodeError> {
        let input = rows::encode(&concat_batches(
            &self.schema,
            &std::mem::take(&mut self.batches),
        )?)?;
        let call = PluginRequest {
            name: &self.name(),
            options: &plugin_options(&self.used, []),
            input: &input,
            is_connector: false,
        };
        let file = PluginHost::new(Arc::clone(&self.used.plugin))
            .call(call)
            .map_err(|error| EncodeError::Plugin(Box::new(error)))?;
        self.output.write_all(&file)?;
        Ok(self.output.finish()?)
    }
}
