//! `certus completions` and `certus man`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

/// `certus completions`.
#[derive(Args)]
#[command(after_help = "Examples:
  certus completions bash > /usr/share/bash-completion/completions/certus
  certus completions zsh > ~/.zfunc/_certus
      add fpath+=~/.zfunc before compinit in .zshrc
  certus completions fish > ~/.config/fish/completions/certus.fish
  certus completions powershell >> $PROFILE")]
pub struct Completions {
    /// Name of the shell
    #[arg(value_name = "SHELL")]
    pub shell: Shell,
}

/// The supported shells.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Shell {
    Bash,
    Zsh,
    Fish,
    Powershell,
}

/// `certus man`.
#[derive(Args)]
#[command(after_help = "Examples:
  certus man | man -l -
  certus man --output-dir /usr/local/share/man/man1
      certus.1, and a page for each command such as certus-cert-list.1")]
pub struct Man {
    /// Write a page for each command to this directory [default: print the first page]
    #[arg(long, short, value_name = "DIR")]
    pub output_dir: Option<PathBuf>,
}
