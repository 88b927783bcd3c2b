"""The working copy: what one context has of a session. For each site, it knows the base and the generation."""

from .._types import State
from .api import NO_VERSION, SessionApi, Sites, Snapshot
from .driver import Generations
from .states import HostFilter, empty_state, is_empty, is_same, part_of, site_of, splice, unique, within
from .tokens import Evidence, TokenHistory


def only_site(snapshot: Snapshot) -> str | None:
    """The site that a session's login is for, if only one group can be meant."""
    sites = snapshot.sites

    def has_login(site: str) -> bool:
        part = part_of(snapshot.state, within([site], sites.names))
        return bool(part["origins"]) or any(cookie.get("httpOnly") for cookie in part["cookies"])

    stored = [site for site in sites.names if sites.status(site).stored]
    found = list(filter(has_login, stored)) or stored
    return found[0] if found and set(found[1:]) <= set(sites.status(found[0]).group) else None


class WorkingCopy:
    def __init__(self, api: SessionApi) -> None:
        self.sites = Sites({})
        """What the server said last."""
        self.baseline = empty_state()
        """The state that needs no save."""
        self.generations: Generations = {}
        """The generations that the context's storage shows."""
        self.doubtful: set[str] = set()
        """Sites whose page has seen a refresh fail. It may have logged out, so only `check` can permit a save."""
        self.noted: set[str] = set()
        """Sites that an exclusive agent has noted as refreshing for its whole work."""
        self.matched: set[str] = set()
        """Sites with a request that a pattern has matched."""
        self.replayed: set[str] = set()
        """Sites whose page has got a stored answer. If it logs out, the stored login may still be good."""
        self._api = api
        self._bases: dict[str, str] = {}
        self._histories: dict[str, TokenHistory] = {}
        self._sites_by_host: dict[str, str] = {}
        self._loaded_version = NO_VERSION

    @property
    def known(self) -> list[str]:
        return [*self.sites.names, *self._sites_by_host.values()]

    async def load(self) -> Snapshot:
        snapshot = await self._api.load()
        self.sites = snapshot.sites
        return snapshot

    async def inspect(self) -> Sites:
        self.sites = await self._api.inspect()
        return self.sites

    async def resolve(self, host: str) -> str:
        """The site of a host, as the server names it. For a free name, the host stands for its site."""
        if host and self.sites.id and host not in self.sites.names and host not in self._sites_by_host:
            self._sites_by_host[host] = await self._api.site_of(host)
        return self.site_of(host)

    def site_of(self, host: str) -> str:
        return site_of(host, self.known)

    def group_of(self, site: str) -> list[str]:
        return self.sites.with_groups([site])

    def within(self, sites: list[str]) -> HostFilter:
        return within(sites, self.known)

    def part(self, state: State, site: str) -> State:
        """What a state has of a site's group."""
        return part_of(state, self.within(self.group_of(site)))

    def has(self, site: str) -> bool:
        return not is_empty(self.part(self.baseline, site))

    def is_unchanged(self, state: State, site: str) -> bool:
        """Whether a state has a site's group as the baseline has it."""
        return is_same(self.part(state, site), self.part(self.baseline, site))

    def generation(self, site: str) -> int:
        return self.generations.get(site, 0)

    def base(self, site: str) -> str:
        return self._bases.get(site, self._loaded_version)

    def history(self, site: str) -> TokenHistory:
        return self._histories.setdefault(site, TokenHistory())

    def evidence(self) -> Evidence:
        return Evidence(self.baseline, list(self._histories.values()))

    def is_behind(self, site: str) -> bool:
        """Whether the server has another generation of the site's group than the context."""
        return any(it.generation != self.generation(it.site) for it in self.sites.members(site))

    def is_blocked(self, site: str) -> bool:
        """Whether a note other than the agent's own stands for the site's group. Under the lock, it is interrupted."""
        return any(
            it.refresh_state == "interrupted" or (it.refresh_state == "refreshing" and it.site not in self.noted)
            for it in self.sites.members(site)
        )

    def is_outdated_by(self, snapshot: Snapshot, site: str | None) -> bool:
        """Whether a snapshot has another login for the site, or for any site, than the context got."""
        return any(
            snapshot.sites.status(member).saved_generation > self.generation(member)
            or (snapshot.version != self.base(member) and not self.is_unchanged(snapshot.state, member))
            for member in (snapshot.sites.names if site is None else self.group_of(site))
        )

    def restored(self, snapshot: Snapshot, only: list[str] | None = None) -> None:
        """Notes that the context has got a snapshot: these sites of it, or all."""
        sites = unique([*snapshot.sites.names, *self.generations]) if only is None else only
        for site in sites:
            self.history(site).restore(self.part(self.baseline, site), self.part(snapshot.state, site))
            self.generations[site] = snapshot.sites.status(site).saved_generation
            self.doubtful.discard(site)
        self.rebase(sites, snapshot.state, snapshot.version)
        if only is None:
            self.baseline, self._loaded_version = snapshot.state, snapshot.version

    def rebase(self, sites: list[str], state: State, version: str | None = None) -> None:
        """Notes that these sites of a state need no save, and the version that has them if it is known."""
        self.baseline = splice(self.baseline, state, self.within(sites))
        if version is not None:
            self._bases.update(dict.fromkeys(sites, version))

    def claims(self, sites: list[str]) -> Generations:
        """The generations that a save of these sites claims."""
        return {site: number for site, number in self.generations.items() if site in sites}
