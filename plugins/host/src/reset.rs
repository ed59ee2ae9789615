//! Adds an export to a component that puts an instance back into its initial state. That costs much
//! less than creating the next instance (docs/decisions/0030).
//!
//! The export overwrites the whole memory and all mutable globals. So it is added only if the
//! memory is small, and if there is no other state: nothing changes a table, drops a segment, has
//! resources or runs at the start. Only new items are appended. The component's own functions keep
//! their bytes, and therefore their fuel.
//!
//! This happens on each node before compiling, and never reaches the log. Not here: calling the
//! export (`instances.rs`).

use std::ops::Range;

use wasm_encoder::{
    Alias, CanonicalFunctionSection, CanonicalOption, ComponentAliasSection, ComponentExportKind,
    ComponentExportSection, ComponentSection, ComponentSectionId, ComponentTypeSection,
    ComponentValType, Encode, ExportKind, Function, PrimitiveValType, RawSection, SectionId,
    ValType,
};
use wasmparser::{
    BinaryReader, CanonicalFunction, DataKind, FunctionBody, Instance, Operator, Parser, Payload,
    TypeRef, ValidPayload, Validator, types::TypesRef,
};

use crate::engine::features;

/// The export: `func(data: list<u8>) -> bool`. It takes [`Resettable::data`], and returns `false`
/// if the memory has grown. Then the instance can't be used again.
pub(crate) const EXPORT: &str = "quorate-reset";

/// Exports of the core module: the function that allocates the argument of [`EXPORT`], and the
/// memory.
const CLEAR: &str = "quorate-reset-clear";
const MEMORY: &str = "quorate-reset-memory";

/// Part of the names of compiled components. Raise it when the added code changes, or which
/// components get it.
pub(crate) const VERSION: u32 = 2;

/// Largest initial memory that is reset, in pages. A recipe in TypeScript needs 6. Overwriting much
/// more takes longer than creating an instance.
const PAGES_MAX: u64 = 7;
const PAGE_BYTES: usize = 64 * 1024;

/// Size of the magic number and the version at the beginning of a module or component.
const HEADER_BYTES: usize = 8;

/// A component with the export.
pub(crate) struct Resettable {
    pub(crate) component: Vec<u8>,
    /// The initial memory, from its first to its last byte that isn't zero.
    pub(crate) data: Vec<u8>,
}

/// Adds the export to an admitted component. Returns `None` if its instances can't be reset.
pub(crate) fn add_export(component: &[u8]) -> Option<Resettable> {
    let mut validator = Validator::new_with_features(features());
    let mut modules = Vec::new();
    let mut instances = Vec::new();
    let mut types = None;
    let mut depth = 0;
    for payload in Parser::new(0).parse_all(component) {
        let payload = payload.ok()?;
        // The last ones are those of the outermost component.
        if let ValidPayload::End(ended) = validator.payload(&payload).ok()? {
            types = Some(ended);
        }
        match payload {
            Payload::Version { .. } => depth += 1,
            Payload::End(_) => depth -= 1,
            Payload::ModuleSection { .. } | Payload::InstanceSection(_) if depth > 1 => {
                return None;
            }
            Payload::ModuleSection { unchecked_range, .. } => {
                modules.push(Module::read(component, unchecked_range)?)
            }
            Payload::InstanceSection(section) => {
                for instance in section {
                    instances.push(match instance.ok()? {
                        Instance::Instantiate { module_index, .. } => Some(module_index as usize),
                        Instance::FromExports(_) => None,
                    });
                }
            }
            Payload::ComponentCanonicalSection(functions) => {
                let converts = |function| {
                    matches!(
                        function,
                        Ok(CanonicalFunction::Lift { .. } | CanonicalFunction::Lower { .. })
                    )
                };
                require(functions.into_iter().all(converts))?;
            }
            Payload::ComponentExportSection(exports) => {
                require(
                    exports
                        .into_iter()
                        .all(|export| export.is_ok_and(|export| export.name.name != EXPORT)),
                )?;
            }
            _ => {}
        }
    }
    let types = types?;
    // With an alias of a module, the positions in `modules` would not be the indexes.
    require(types.module_count() == modules.len())?;
    let main = only_position(modules.iter().map(Module::has_state))?;
    let instance = only_position(instances.iter().map(|module| *module == Some(main)))?;
    let main = &modules[main];
    let memory = main.memory.as_ref()?;
    let end = memory.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    let start = memory.iter().position(|byte| *byte != 0).unwrap_or(0);
    let extended = main.with_exports(component, memory.len(), start..end)?;

    let mut out = component[..HEADER_BYTES].to_vec();
    for (id, range) in sections(component)? {
        let is_main = id == u8::from(ComponentSectionId::CoreModule) && range == main.range;
        RawSection { id, data: if is_main { &extended } else { &component[range] } }
            .append_to_component(&mut out);
    }
    append_export(types.as_ref(), u32::try_from(instance).ok()?, &mut out);
    Some(Resettable { component: out, data: memory[start..end].to_vec() })
}

fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}

/// Returns the position of the only `true`.
fn only_position(mut flags: impl Iterator<Item = bool>) -> Option<usize> {
    let position = flags.position(|flag| flag)?;
    flags.all(|flag| !flag).then_some(position)
}

/// Returns the id and the place of each section of a module or component, without those inside of
/// them.
fn sections(bytes: &[u8]) -> Option<Vec<(u8, Range<usize>)>> {
    let mut reader = BinaryReader::new(bytes.get(HEADER_BYTES..)?, HEADER_BYTES);
    let mut sections = Vec::new();
    while !reader.eof() {
        sections.push((reader.read_u8().ok()?, reader.read_reader().ok()?.range()));
    }
    Some(sections)
}

/// Appends the sections that export the reset of a core instance from the component.
fn append_export(types: TypesRef<'_>, instance: u32, out: &mut Vec<u8>) {
    let clear = types.function_count();
    let reset = types.function_count() + 1;
    let memory = types.memory_count();
    let mut aliases = ComponentAliasSection::new();
    for (kind, name) in
        [(ExportKind::Func, CLEAR), (ExportKind::Func, EXPORT), (ExportKind::Memory, MEMORY)]
    {
        aliases.alias(Alias::CoreInstanceExport { instance, kind, name });
    }
    aliases.append_to_component(out);

    let list = types.component_type_count();
    let signature = types.component_type_count() + 1;
    let mut added = ComponentTypeSection::new();
    added.defined_type().list(PrimitiveValType::U8);
    added
        .function()
        .params([("data", ComponentValType::Type(list))])
        .result(Some(PrimitiveValType::Bool.into()));
    added.append_to_component(out);

    let options = [CanonicalOption::Memory(memory), CanonicalOption::Realloc(clear)];
    CanonicalFunctionSection::new().lift(reset, signature, options).append_to_component(out);
    let function = types.component_function_count();
    ComponentExportSection::new()
        .export(EXPORT, ComponentExportKind::Func, function, None)
        .append_to_component(out);
}

/// What a core module contains.
#[derive(Default)]
struct Module {
    /// Its place in the component.
    range: Range<usize>,
    types: u32,
    functions: u32,
    /// The initial content of the memory that it defines.
    memory: Option<Vec<u8>>,
    /// The index of each mutable global, with the instruction for its initial value.
    globals: Vec<(u32, Vec<u8>)>,
}

impl Module {
    /// Returns `None` if the module has state that a reset doesn't restore.
    fn read(component: &[u8], range: Range<usize>) -> Option<Self> {
        let bytes = component.get(range.clone())?;
        let mut module = Self { range, ..Self::default() };

        for payload in Parser::new(0).parse_all(bytes) {
            match payload.ok()? {
                Payload::TypeSection(types) => module.types = types.count(),
                Payload::ImportSection(imports) => {
                    for import in imports.into_imports() {
                        match import.ok()?.ty {
                            TypeRef::Func(_) => module.functions += 1,
                            TypeRef::Table(_) => {}
                            _ => return None,
                        }
                    }
                }
                Payload::FunctionSection(functions) => module.functions += functions.count(),
                Payload::MemorySection(memories) => {
                    require(memories.count() == 1)?;
                    let pages = memories.into_iter().next()?.ok()?.initial;
                    require(pages <= PAGES_MAX)?;
                    module.memory = Some(vec![0; pages as usize * PAGE_BYTES]);
                }
                Payload::GlobalSection(globals) => {
                    for (index, global) in (0..).zip(globals) {
                        let global = global.ok()?;
                        // The last byte ends the expression.
                        let (_, initial) =
                            bytes[global.init_expr.get_binary_reader().range()].split_last()?;
                        module.globals.extend(global.ty.mutable.then(|| (index, initial.to_vec())));
                    }
                }
                Payload::DataSection(segments) => {
                    for segment in segments {
                        let segment = segment.ok()?;
                        let DataKind::Active { offset_expr, .. } = segment.kind else { continue };
                        let Ok(Operator::I32Const { value }) =
                            offset_expr.get_operators_reader().read()
                        else {
                            return None;
                        };
                        let place =
                            module.memory.as_mut()?.get_mut(usize::try_from(value).ok()?..)?;
                        place.get_mut(..segment.data.len())?.copy_from_slice(segment.data);
                    }
                }
                Payload::StartSection { .. } => return None,
                Payload::CodeSectionEntry(body) => require(keeps_tables_and_segments(&body))?,
                _ => {}
            }
        }

        Some(module)
    }

    /// Whether a run can leave something in the module. Every module has a global that counts
    /// nested calls (`module.rs`), which has its initial value again when a run returns.
    fn has_state(&self) -> bool {
        self.memory.is_some() || self.globals.len() > 1
    }

    /// Returns the module with two more functions. The first one clears the memory around `data`,
    /// and tells the host to write its argument there. The second one sets the globals.
    fn with_exports(
        &self,
        component: &[u8],
        memory_bytes: usize,
        data: Range<usize>,
    ) -> Option<Vec<u8>> {
        let mut clear = Function::new([]);
        for zeros in [0..data.start, data.end..memory_bytes] {
            clear
                .instructions()
                .i32_const(zeros.start as i32)
                .i32_const(0)
                .i32_const(zeros.len() as i32)
                .memory_fill(0);
        }
        clear.instructions().i32_const(data.start as i32).end();
        let mut reset = Function::new([]);
        for (index, initial) in &self.globals {
            reset.raw(initial.iter().copied()).instructions().global_set(*index);
        }
        reset
            .instructions()
            .memory_size(0)
            .i32_const((memory_bytes / PAGE_BYTES) as i32)
            .i32_eq()
            .end();

        let signature = |parameters: &[ValType]| {
            [vec![0x60], encoded(parameters), encoded(&[ValType::I32][..])].concat()
        };
        let export = |name: &str, kind: ExportKind, index: u32| {
            [encoded(name), encoded(kind), encoded(index)].concat()
        };
        let exports = vec![
            export(CLEAR, ExportKind::Func, self.functions),
            export(EXPORT, ExportKind::Func, self.functions + 1),
            export(MEMORY, ExportKind::Memory, 0),
        ];
        let added = [
            (SectionId::Type, vec![signature(&[ValType::I32; 4]), signature(&[ValType::I32; 2])]),
            (SectionId::Function, vec![encoded(self.types), encoded(self.types + 1)]),
            (SectionId::Export, exports),
            (SectionId::Code, vec![encoded(clear), encoded(reset)]),
        ];
        let bytes = &component[self.range.clone()];
        let mut module = wasm_encoder::Module::new();
        let mut extended = 0;
        for (id, range) in sections(bytes)? {
            let mut data = bytes[range].to_vec();
            if let Some((_, entries)) = added.iter().find(|(section, _)| u8::from(*section) == id) {
                let mut reader = BinaryReader::new(&data, 0);
                let count = reader.read_var_u32().ok()? as usize + entries.len();
                data = [&encoded(count), &data[reader.original_position()..], &entries.concat()]
                    .concat();
                extended += 1;
            }
            module.section(&RawSection { id, data: &data });
        }
        (extended == added.len()).then(|| module.finish())
    }
}

fn encoded(value: impl Encode) -> Vec<u8> {
    let mut bytes = Vec::new();
    value.encode(&mut bytes);
    bytes
}

/// Whether a function changes only memory and globals. The list is complete for the features in
/// `engine.rs`.
fn keeps_tables_and_segments(body: &FunctionBody<'_>) -> bool {
    use Operator::{DataDrop, ElemDrop, TableCopy, TableFill, TableGrow, TableInit, TableSet};
    let changes = |operator| match operator {
        Ok(
            TableSet { .. }
            | TableGrow { .. }
            | TableFill { .. }
            | TableCopy { .. }
            | TableInit { .. },
        ) => true,
        Ok(ElemDrop { .. } | DataDrop { .. }) | Err(_) => true,
        Ok(_) => false,
    };
    body.get_operators_reader().is_ok_and(|operators| !operators.into_iter().any(changes))
}
