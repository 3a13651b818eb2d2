"""From the options of `vsodpipe pack` to its plans, without writing anything or computing flow.

Besides the sources themselves, only this package knows their kinds. Read `choose` first.

    choose             which kind of source serves the command
    context            the options, and what has been read about the source and the store
    listed, decoded    the plan for what a manifest lists, and for videos that are decoded
    decoded_checks     the errors and warnings of a plan for decoded videos
    parts              the check that a part of a dataset does not replace the whole
    completion         the plan for a dataset whose flow files are completed first
    memory             the plan for the arrays of `write_store`
    inherit, engine    the settings and the flow engine that are not given
    workload           the flow to compute, for the advice on speed
"""
