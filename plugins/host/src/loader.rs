//! Runs an interpreter while `quorate recipe build` loads a script into it.
//!
//! This happens on the author's machine and never on a node, so it has an engine of its own, with
//! more memory and fuel. The module gets no host function: each import traps. Not here: the steps
//! of a build (`plugins/build`).

use wasmtime::{
    Config, Engine, Error, Instance, Linker, Memory, Module, OptLevel, Result, Store, Trap, Val,
    format_err,
};

use crate::{UserCache, cache};

/// The interpreter's heap ends here (plugins/script/common/heap.c), so nothing above this address
/// becomes part of a recipe.
const HEAP_END: usize = 256 << 20;

/// Size of the large stack, which follows the heap. The arguments of calls come after it.
const STACK_BYTES: usize = 1 << 20;

const PAGE_BYTES: usize = 64 * 1024;

/// Fuel for one step of a build. It ends an endless loop within a few seconds.
const STEP_FUEL: u64 = 5_000_000_000;

/// An instance of an interpreter. Its thread needs a stack of [`crate::STACK_BYTES`].
pub struct Loader {
    store: Store<()>,
    instance: Instance,
    memory: Memory,
    /// The end of the arguments so far. They are kept, because the interpreter may refer to them.
    arguments_end: usize,
}

impl Loader {
    /// Creates an instance. The module is compiled, unless the cache has it.
    ///
    /// Errors: the module is no interpreter, or this machine can't run it.
    pub fn new(module: &[u8], user_cache: Option<&UserCache>) -> Result<Self, String> {
        Self::instantiate(module, user_cache)
            .map_err(|error| format!("the interpreter can't run: {error:#}"))
    }

    fn instantiate(bytes: &[u8], user_cache: Option<&UserCache>) -> Result<Self> {
        let mut config = Config::new();
        config.consume_fuel(true).cranelift_nan_canonicalization(true);
        config.cranelift_opt_level(OptLevel::None).wasm_backtrace_max_frames(None);
        config.max_wasm_stack(crate::STACK_BYTES / 2).async_stack_size(crate::STACK_BYTES / 2);
        let engine = Engine::new(&config)?;
        let module = match user_cache {
            Some(user_cache) => cache::load_or_compile_module(user_cache, &engine, bytes)?,
            None => Module::new(&engine, bytes)?,
        };

        let mut linker = Linker::new(&engine);
        linker.define_unknown_imports_as_traps(&module)?;
        let mut store = Store::new(&engine, ());
        store.set_fuel(STEP_FUEL)?;
        let instance = linker.instantiate(&mut store, &module)?;

        let memory = instance.get_memory(&mut store, "memory");
        let memory = memory.ok_or_else(|| format_err!("it exports no memory"))?;
        Ok(Self { store, instance, memory, arguments_end: HEAP_END + STACK_BYTES })
    }

    /// Moves the interpreter's stack to a larger place outside of its heap.
    ///
    /// Errors: the module doesn't export its stack pointer.
    pub fn enlarge_stack(&mut self) -> Result<(), String> {
        let pointer = self.instance.get_global(&mut self.store, "__stack_pointer");
        let pointer = pointer.ok_or("the interpreter exports no stack pointer")?;
        let top = Val::I32((HEAP_END + STACK_BYTES) as i32);
        pointer.set(&mut self.store, top).map_err(|error| error.to_string())
    }

    /// Calls an export with two strings, and returns its result.
    ///
    /// Errors: a sentence for the author, if the export is missing, traps or doesn't end.
    pub fn call(&mut self, export: &str, first: &[u8], second: &[u8]) -> Result<usize, String> {
        let function =
            self.instance.get_typed_func::<(u32, u32, u32, u32), u32>(&mut self.store, export);
        let function = function.map_err(|_| {
            format!("the interpreter has no `{export}`: it belongs to another version of Quorate")
        })?;

        let mut run = || {
            let (first_at, first_length) = self.add_argument(first)?;
            let (second_at, second_length) = self.add_argument(second)?;
            self.store.set_fuel(STEP_FUEL)?;
            function.call(&mut self.store, (first_at, first_length, second_at, second_length))
        };
        run().map(|result| result as usize).map_err(|error| explain(&error))
    }

    /// Returns the interpreter's memory.
    pub fn memory(&self) -> &[u8] {
        self.memory.data(&self.store)
    }

    /// Copies bytes into the memory, with a zero after them. Returns their address and length.
    fn add_argument(&mut self, bytes: &[u8]) -> Result<(u32, u32)> {
        let at = self.arguments_end;
        self.arguments_end += bytes.len() + 1;
        let missing = self.arguments_end.saturating_sub(self.memory.data_size(&self.store));
        self.memory.grow(&mut self.store, missing.div_ceil(PAGE_BYTES) as u64)?;

        self.memory.write(&mut self.store, at, bytes)?;
        Ok((at.try_into()?, bytes.len().try_into()?))
    }
}

fn explain(error: &Error) -> String {
    match error.downcast_ref::<Trap>() {
        Some(Trap::OutOfFuel) => format!(
            "the top-level code doesn't end within its limit of {STEP_FUEL} fuel; look for an \
             endless loop"
        ),
        _ => format!("the interpreter has crashed, perhaps in too deep a recursion: {error:#}"),
    }
}
