//! `quorate-recipe-build FROM TO`: converts all core modules in a folder to components.
//!
//! `cargo xtask plugins` runs it after the compilers; authors use `quorate recipe build`. Every
//! `NAME.wasm` in FROM becomes `NAME.wasm` in TO, with a line for its SHA-256 on standard output.
//!
//! `quorate-recipe-build --unwind FROM TO` completes `longjmp` in one module, for
//! `cargo xtask interpreters`. Not here: everything else.

use std::{fs, path::PathBuf, process::ExitCode};

use anyhow::{Context, Result, bail};

fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("quorate-recipe-build: {why:#}");
            ExitCode::FAILURE
        }
    }
}

fn run() -> Result<()> {
    let folders: Vec<PathBuf> = std::env::args_os().skip(1).map(PathBuf::from).collect();
    if let [flag, from, to] = folders.as_slice()
        && flag.as_os_str() == "--unwind"
    {
        let module = fs::read(from).with_context(|| from.display().to_string())?;
        return Ok(fs::write(to, quorate_recipe_build::add_unwinding(&module)?)?);
    }

    let [from, to] = folders.as_slice() else {
        bail!("expected two folders: that of the modules, and one for the components")
    };

    let entries = fs::read_dir(from).with_context(|| format!("cannot read {}", from.display()))?;
    let mut modules = entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    modules.retain(|path| path.extension().is_some_and(|extension| extension == "wasm"));
    modules.sort();

    fs::create_dir_all(to)?;
    for module in modules {
        let name = module.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let bytes = fs::read(&module).with_context(|| module.display().to_string())?;
        let component = quorate_recipe_build::component(&bytes).with_context(|| name.clone())?;
        fs::write(to.join(&name), &component)?;
        println!("{}  {name}", quorate_recipe_build::sha256(&component));
    }
    Ok(())
}
