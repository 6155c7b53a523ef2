//! Planted bugs in the keys of the cache, which a comparison with fresh results must detect. See [`quorate_core::planted`].

quorate_core::planted_bugs! {
    /// A part that the key omits.
    {
        /// The command or the URL.
        Command,
        /// The kind of the stage, and its other rules.
        Kind,
        /// The options of the worker, such as its use of the standard output.
        Options,
        /// The scripts that the command names by their paths.
        Scripts,
        /// The programs that the command finds through its environment.
        Programs,
        /// The declared files.
        Files,
        /// The parameters.
        Params,
        /// The variables.
        Variables,
        /// The name of the stage.
        StageName,
        /// The payload.
        Payload,
        /// Whether the payload is JSON.
        JsonFlag,
        /// The labels.
        Labels,
        /// The paths of the input files.
        InputPaths,
        /// The contents of the input files.
        InputContents,
        /// The items of a join or reduce job.
        CombinedItems,
        /// The content of the image.
        Image,
        /// The modules that the scripts load.
        Modules,
        /// The installed packages, and the modules that only the host leads to.
        Packages,
        /// The files that the command or a parameter names.
        Data,
    }
}
