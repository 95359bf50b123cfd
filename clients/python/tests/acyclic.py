"""A contract for import-linter: no modules import each other in a circle.

Its own ``acyclic_siblings`` treats a package as one module, but the layers of ``tenure._internal``
lie between public modules.
"""

import graphlib

from grimp import ImportGraph
from importlinter import Contract, ContractCheck, output


class Acyclic(Contract):
    def check(self, graph: ImportGraph, verbose: bool, **_: object) -> ContractCheck:
        # Where the package imports a .pyi file, the graph has an import of the package itself.
        importers = {
            name: graph.find_modules_that_directly_import(name) - {name} for name in graph.modules
        }
        try:
            graphlib.TopologicalSorter(importers).prepare()
        except graphlib.CycleError as error:
            return ContractCheck(kept=False, metadata={"circle": error.args[1]})
        return ContractCheck(kept=True)

    def render_broken_contract(self, check: ContractCheck) -> None:
        output.print_error(" -> ".join(check.metadata["circle"]))
