"""Turns the results of proofs into a table of the manual."""


def table(proofs, results, unproven):
    """Returns the table.
    Adds a line to ``unproven`` for each proof that has failed, has not run, or lacks a figure."""
    lines = ["| Claim | Command | Result |", "|---|---|---|"]
    for proof in proofs:
        if results.has_passed(proof):
            try:
                result = proof.result_of(results.log(proof).read_text(errors="replace"))
            except (LookupError, FileNotFoundError) as error:
                result = "**No result**"
                unproven.append(f"  {proof.name}: {error}")
        else:
            result = "**Failed**" if results.run_of(proof) else "**Not run**"
            unproven.append(f"  {proof.name}: {result.strip('*').lower()}")
        lines.append(f"| {proof.claim} | `{proof.command}` | {result} |")
    return "".join(f"{line}\n" for line in lines)
