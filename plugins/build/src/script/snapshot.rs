//! Replaces the initial memory of an interpreter by its memory after a script was loaded.
//!
//! Nothing else has to be saved: the only mutable globals are the stack pointer and the flag of
//! `longjmp`, which have their initial values between calls. Not here: making a component.

use anyhow::{Context, Result};
use wasm_encoder::{
    ConstExpr, DataSection, ExportKind, ExportSection, MemorySection, MemoryType, Module,
    RawSection,
};
use wasmparser::{ExternalKind, Parser, Payload};

const PAGE_BYTES: usize = 64 * 1024;

/// The stack is at the beginning of the memory, and empty between calls.
const STACK_BYTES: usize = 64 * 1024;

/// Free memory at the start of a run, in bytes. A run whose memory has to grow is slower.
const SPARE_BYTES: usize = 24 * 1024;

/// Returns a module that begins with this memory, and exports only what the contract needs.
pub(super) fn with_memory(interpreter: &[u8], memory: &[u8]) -> Result<Vec<u8>> {
    let mut out = Module::new();
    for payload in Parser::new(0).parse_all(interpreter) {
        match payload? {
            Payload::MemorySection(_) => {
                out.section(MemorySection::new().memory(MemoryType {
                    minimum: (memory.len() + SPARE_BYTES).div_ceil(PAGE_BYTES) as u64,
                    maximum: None,
                    memory64: false,
                    shared: false,
                    page_size_log2: None,
                }));
            }
            Payload::ExportSection(exports) => {
                let mut kept = ExportSection::new();
                for export in exports {
                    let export = export?;
                    if export.kind == ExternalKind::Memory {
                        kept.export(export.name, ExportKind::Memory, export.index);
                    } else if export.name.starts_with("quorate:") || export.name == "cabi_realloc" {
                        kept.export(export.name, ExportKind::Func, export.index);
                    }
                }
                out.section(&kept);
            }
            Payload::DataSection(_) => {
                let data = memory.get(STACK_BYTES..).context("the interpreter is damaged")?;
                let offset = ConstExpr::i32_const(STACK_BYTES as i32);
                out.section(DataSection::new().active(0, &offset, data.iter().copied()));
            }
            Payload::DataCountSection { .. } | Payload::CustomSection(_) => {}
            other => {
                if let Some((id, range)) = other.as_section() {
                    out.section(&RawSection { id, data: &interpreter[range] });
                }
            }
        }
    }
    Ok(out.finish())
}
