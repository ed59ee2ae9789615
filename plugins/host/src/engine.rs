//! The settings of the engine. Comments explain how they keep the results of all nodes equal.
//!
//! Together with the cost table below, the rules of `module.rs` and the WIT, they define an *engine
//! epoch*. If a change of any of them affects what a run does or how much fuel it needs, that is a
//! new epoch (rules.md 25). The stored results in `tests/it/golden.rs` detect this.
//!
//! Not here: a clock. Runs are only limited by fuel, never by time.

use wasmparser::WasmFeatures;
use wasmtime::{
    Config, Enabled, Engine, InstanceAllocationStrategy, OperatorCost, OptLevel,
    PoolingAllocationConfig, Result, VariableOperatorCost,
};

/// Maximum size of the linear memory of a run, in bytes.
pub(crate) const MEMORY_MAX_BYTES: usize = 16 * 1024 * 1024;

/// Maximum number of elements in a table.
pub(crate) const TABLE_MAX_ELEMENTS: usize = 10_000;

/// Maximum number of core modules, memories and tables in a component. wit-component creates three
/// modules, one memory and two tables.
pub(crate) const MODULES_MAX: usize = 4;

/// Maximum size of the arguments of a host call, in bytes: enough for a full znode with its path
/// and encoding.
pub(crate) const HOST_CALL_MAX_BYTES: usize = 2 * 1024 * 1024;

/// Maximum number of simultaneous runs in one process: those of apply, and queries.
pub const RUNS_MAX: u32 = 32;

/// Maximum number of instances that are kept for further runs. Each has one memory.
pub(crate) const IDLE_MAX: u32 = 12;

/// Size of the native stack for a run. `module.rs` limits the depth of calls and the size of
/// frames, so that only a component that was made for it can overflow the stack. Threads that run
/// recipes need [`crate::STACK_BYTES`].
const WASM_STACK_BYTES: usize = 8 * 1024 * 1024;

/// Size of the guard region behind each memory if address space is scarce, in bytes: the largest
/// default page size of processors.
const GUARD_SMALL_BYTES: u64 = 64 * 1024;

/// The allowed features of WebAssembly: only what rustc and clang use for `wasm32-unknown-unknown`,
/// without newer additions. A feature that adds state to an instance also needs a rule in
/// `reset.rs`.
pub(crate) fn features() -> WasmFeatures {
    WasmFeatures::FLOATS
        | WasmFeatures::MUTABLE_GLOBAL
        | WasmFeatures::SATURATING_FLOAT_TO_INT
        | WasmFeatures::SIGN_EXTENSION
        | WasmFeatures::MULTI_VALUE
        | WasmFeatures::BULK_MEMORY
        | WasmFeatures::REFERENCE_TYPES
        | WasmFeatures::COMPONENT_MODEL
}

/// How much address space the engine reserves for the memories of all runs. It doesn't influence
/// what a run does and how much fuel it needs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reserve {
    /// 4 GiB for each memory, about 320 GiB in total, so that memory accesses need no checks. This
    /// is only address space, not memory.
    Ample,
    /// The maximum size of each memory, 1.2 GiB in total. Every access is checked, which is slower.
    Small,
}

/// Creates the engine. If address space is limited (`ulimit -v`, a small processor), it reserves
/// less.
///
/// Errors: this machine can't run the engine.
pub(crate) fn engine() -> Result<Engine> {
    Engine::new(&config(Reserve::Ample)).or_else(|_| {
        Engine::new(&config(Reserve::Small)).map_err(|error| {
            error.context(
                "recipes need 2 GiB of address space beside the rest of the node; raise its limit (systemd: LimitAS, \
                 shell: ulimit -v)",
            )
        })
    })
}

/// Creates an engine whose compiled code runs on every processor of this architecture, under Linux.
///
/// Errors: the architecture isn't supported.
pub(crate) fn portable_engine() -> Result<Engine> {
    let mut config = config(Reserve::Ample);
    // With a target, the compiler doesn't use the extensions of this processor.
    config.target(&format!("{}-unknown-linux-gnu", std::env::consts::ARCH))?;
    Engine::new(&config)
}

fn config(reserve: Reserve) -> Config {
    let mut config = Config::new();
    // The bits of a NaN differ between processors, so a fixed value is used.
    config.cranelift_nan_canonicalization(true);
    // Disables everything that isn't in the list above, including features that a newer engine
    // enables by default: vectors and relaxed vectors (which differ between processors), tail
    // calls, 64-bit and several memories, page sizes, wide arithmetic, exceptions, garbage
    // collection, stack switching and all async features of components.
    config.wasm_features(WasmFeatures::all(), false);
    config.wasm_features(features(), true);
    // Without shared memory, no result depends on scheduling. Support for threads isn't compiled in
    // either.
    config.shared_memory(false);
    // Work is limited by fuel. The costs are in our own table, because those of the engine may
    // change.
    config.consume_fuel(true);
    config.operator_cost(costs());
    // The exact depth at which a native stack overflows differs between builds. So this limit is
    // far above what modules can reach.
    config.max_wasm_stack(WASM_STACK_BYTES);
    // Not used without async, but the engine requires at least this value.
    config.async_stack_size(WASM_STACK_BYTES);
    // Fuel is the same at every optimization level, but the size of native frames isn't, so all
    // nodes use the same level.
    config.cranelift_opt_level(OptLevel::Speed);
    // Memory can only grow within its reserved slot.
    config.memory_may_move(false);
    if reserve == Reserve::Small {
        config.memory_reservation(MEMORY_MAX_BYTES as u64);
        config.memory_guard_size(GUARD_SMALL_BYTES);
    }
    // Messages of traps are never stored or sent to clients, so backtraces aren't needed.
    config.wasm_backtrace_max_frames(None);
    config.parallel_compilation(true);

    let mut pool = PoolingAllocationConfig::new();
    pool.max_memory_size(MEMORY_MAX_BYTES);
    pool.table_elements(TABLE_MAX_ELEMENTS);
    pool.total_component_instances(RUNS_MAX + IDLE_MAX);
    pool.max_core_instances_per_component(2 * MODULES_MAX as u32);
    pool.max_memories_per_component(MODULES_MAX as u32);
    pool.max_tables_per_component(2 * MODULES_MAX as u32);
    pool.total_core_instances((RUNS_MAX + IDLE_MAX) * 2 * MODULES_MAX as u32);
    pool.total_memories(RUNS_MAX * 2 + IDLE_MAX);
    pool.total_tables((RUNS_MAX + IDLE_MAX) * 2 * MODULES_MAX as u32);
    // Keeps the pages of a slot mapped between runs, and clears only those that were written. This
    // halves the cost of a run.
    pool.linear_memory_keep_resident(1024 * 1024);
    pool.table_keep_resident(64 * 1024);
    pool.pagemap_scan(Enabled::Auto);
    config.allocation_strategy(InstanceAllocationStrategy::Pooling(pool));
    config
}

/// The fuel costs: one unit for most instructions. Calls cost more because of the depth counter,
/// and so do operations whose size is only known at run time.
macro_rules! cost_of {
    (Nop) => {
        0
    };
    (Drop) => {
        0
    };
    (Block) => {
        0
    };
    (Loop) => {
        0
    };
    (Unreachable) => {
        0
    };
    (Return) => {
        0
    };
    (Else) => {
        0
    };
    (End) => {
        0
    };
    (Call) => {
        5
    };
    (CallIndirect) => {
        10
    };
    (I32DivS) => {
        5
    };
    (I32DivU) => {
        5
    };
    (I32RemS) => {
        5
    };
    (I32RemU) => {
        5
    };
    (I64DivS) => {
        8
    };
    (I64DivU) => {
        8
    };
    (I64RemS) => {
        8
    };
    (I64RemU) => {
        8
    };
    (F32Sqrt) => {
        5
    };
    (F64Sqrt) => {
        8
    };
    (F32Div) => {
        5
    };
    (F64Div) => {
        5
    };
    (MemoryGrow) => {
        100
    };
    (TableGrow) => {
        100
    };
    ($other:ident) => {
        1
    };
}

macro_rules! table {
    ($(@$proposal:ident $op:ident $({ $($arg:ident: $argty:ty),* })? => $visit:ident ($($ann:tt)*))*) => {
        OperatorCost {
            $($op: cost_of!($op),)*
            variable: VariableOperatorCost {
                memory_copy_per_byte: 1,
                memory_fill_per_byte: 1,
                memory_init_per_byte: 1,
                // The machine has to find and clear a page of 64 KiB.
                memory_grow_per_page: 200,
                table_copy_per_element: 1,
                table_fill_per_element: 1,
                table_init_per_element: 1,
                table_grow_per_element: 1,
                array_copy_per_element: 1,
                array_fill_per_element: 1,
                array_new_data_per_element: 1,
                array_init_data_per_element: 1,
                array_new_elem_per_element: 1,
                array_init_elem_per_element: 1,
                array_new_default_per_element: 1,
                array_new_per_element: 1,
            },
        }
    };
}

fn costs() -> OperatorCost {
    wasmparser::for_each_operator!(table)
}
