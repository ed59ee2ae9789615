//! Completes `longjmp` in a linked module, for a host without WebAssembly's exceptions.
//!
//! The module's `longjmp` sets a global and returns. This pass adds a check after each call that
//! can lead there: while the global is set, the caller returns at once. A function that sets the
//! global itself is left alone, so one that clears it ends the unwinding.
//!
//! Not here: those functions (plugins/script/python/longjmp.c).

use anyhow::{Context, Result};
use wasm_encoder::{BlockType, CodeSection, InstructionSink, Module, RawSection, SectionId};
use wasmparser::{
    ExternalKind, FunctionBody, Operator, Parser, Payload, TypeRef, ValType, Validator,
};

/// The name under which the module exports the global.
const FLAG: &str = "unwinding";

/// A function of the module.
struct Function<'a> {
    body: FunctionBody<'a>,
    /// The end of each call in the module's bytes, and the function that it calls directly.
    calls: Vec<(usize, Option<u32>)>,
    sets_flag: bool,
}

/// Returns the module with the checks.
///
/// # Errors
/// If it is invalid, or doesn't export the global `unwinding`.
pub fn add_unwinding(module: &[u8]) -> Result<Vec<u8>> {
    let types = Validator::new().validate_all(module)?;
    let mut flag = None;
    let mut imported = 0;
    let mut functions = Vec::new();
    for payload in Parser::new(0).parse_all(module) {
        match payload? {
            Payload::ImportSection(imports) => {
                for import in imports.into_imports() {
                    imported += u32::from(matches!(import?.ty, TypeRef::Func(_)));
                }
            }
            Payload::ExportSection(exports) => {
                let mut all = exports.into_iter().flatten();
                flag = all.find(|it| it.name == FLAG && it.kind == ExternalKind::Global);
            }
            Payload::CodeSectionEntry(body) => {
                functions.push(read(body, flag.map(|export| export.index))?);
            }
            _ => {}
        }
    }
    let flag = flag.with_context(|| format!("the module exports no global `{FLAG}`"))?.index;

    let unwinding = find_unwinding(&functions, imported);
    let mut code = CodeSection::new();
    for (index, function) in (imported..).zip(&functions) {
        let signature = types[types.as_ref().core_function_at(index)].unwrap_func();
        let range = function.body.range();
        let mut body = Vec::new();
        let mut copied = range.start;
        for &(end, callee) in &function.calls {
            if !function.sets_flag && callee.is_none_or(|callee| unwinding[callee as usize]) {
                body.extend_from_slice(&module[copied..end]);
                copied = end;
                write_check(flag, signature.results(), &mut body);
            }
        }
        body.extend_from_slice(&module[copied..range.end]);
        code.raw(&body);
    }

    let mut out = Module::new();
    for payload in Parser::new(0).parse_all(module) {
        match payload?.as_section() {
            Some((id, _)) if id == u8::from(SectionId::Code) => out.section(&code),
            Some((id, range)) => out.section(&RawSection { id, data: &module[range] }),
            None => continue,
        };
    }
    let out = out.finish();
    Validator::new().validate_all(&out)?;
    Ok(out)
}

fn read(body: FunctionBody<'_>, flag: Option<u32>) -> Result<Function<'_>> {
    let mut calls = Vec::new();
    let mut sets_flag = false;
    let mut operators = body.get_operators_reader()?;
    while !operators.eof() {
        let operator = operators.read()?;
        let end = operators.original_position();
        match operator {
            Operator::Call { function_index } => calls.push((end, Some(function_index))),
            Operator::CallIndirect { .. } => calls.push((end, None)),
            Operator::GlobalSet { global_index } => sets_flag |= Some(global_index) == flag,
            _ => {}
        }
    }
    Ok(Function { body, calls, sets_flag })
}

/// Returns for each function, also for imported ones, whether it may return with the flag set. An
/// indirect call may reach any function.
fn find_unwinding(functions: &[Function<'_>], imported: u32) -> Vec<bool> {
    let mut unwinding = vec![false; imported as usize + functions.len()];
    let mut has_changed = true;
    while has_changed {
        has_changed = false;
        for (index, function) in (imported as usize..).zip(functions) {
            let mut callees = function.calls.iter().map(|(_, callee)| callee);
            let unwinds = function.sets_flag
                || callees.any(|callee| callee.is_none_or(|callee| unwinding[callee as usize]));
            has_changed |= unwinds != unwinding[index];
            unwinding[index] = unwinds;
        }
    }
    unwinding
}

/// Writes code that returns zeros if the flag is set.
fn write_check(flag: u32, results: &[ValType], out: &mut Vec<u8>) {
    let mut code = InstructionSink::new(out);
    code.global_get(flag).if_(BlockType::Empty);
    for result in results {
        match result {
            ValType::I64 => code.i64_const(0),
            ValType::F32 => code.f32_const(0.0.into()),
            ValType::F64 => code.f64_const(0.0.into()),
            _ => code.i32_const(0),
        };
    }
    code.return_().end();
}
