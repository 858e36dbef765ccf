"""The result of a check: the measurements taken and the violations found."""

from dataclasses import dataclass, field


@dataclass
class Result:
    figures: dict[str, object]
    bad: list[str] = field(default_factory=list)

    def require(self, holds: object, otherwise: str) -> None:
        if not holds:
            self.bad.append(otherwise)

    def text(self, title: str) -> str:
        figures = [f"  {name:44} {value}" for name, value in self.figures.items()]
        return (
            "\n".join([title, *figures, *([f"  BAD {each}" for each in self.bad] or ["  ok"])])
            + "\n"
        )
