# A node. Build arguments: BASE_IMAGE, any Debian or Ubuntu with Python >= 3.15 and pip (python:3.15-slim).
#
# One process per container, not root, and it writes nowhere but under /data. tini is process 1: it hands SIGTERM on, and
# reaps what git leaves behind when a git process is killed at its limits.
ARG BASE_IMAGE=python:3.15-slim

# What the last stage and the building stages share. Nothing is installed that the base image has already.
FROM ${BASE_IMAGE} AS base
RUN set -e; need=''; \
    for program in git tini; do command -v "$program" >/dev/null || need="$need $program"; done; \
    if [ -n "$need" ]; then \
        apt-get update -qq; \
        apt-get install -y -qq --no-install-recommends $need >/dev/null; \
        rm -rf /var/lib/apt/lists/* /var/cache/apt/* /var/log/apt /var/log/dpkg.log; \
    fi; \
    mkdir /data; chown 10001:0 /data; chmod 2770 /data

# The locked dependencies, every one checked by its hash: a layer that changes with the lock file only.
# Of botocore's 24 MB of descriptions of Amazon's services, only those of S3 and of the token service stay.
# dulwich only encodes objects, packs and refs, so only the modules for that stay. Of docutils' writers, only that for HTML is used.
# Messages are in English, so the translations of docutils and humanize go.
# Of pygments' formatters and styles, only those that docutils and rich load stay. Nothing is ever uninstalled, so the lists of files go.
# Several wheels ship their libraries with symbols for debugging. binutils removes them, and stays in this stage.
FROM base AS dependencies
RUN command -v strip >/dev/null \
 || { apt-get update -qq && apt-get install -y -qq --no-install-recommends binutils >/dev/null; }
COPY requirements-runtime.lock /tmp/
RUN python3 -m venv --without-pip /opt/gitquorum \
 && python3 -m pip --python /opt/gitquorum/bin/python install --disable-pip-version-check --quiet --no-cache-dir \
        --require-hashes --only-binary :all: --requirement /tmp/requirements-runtime.lock \
 && cd /opt/gitquorum/lib/python3*/site-packages \
 && find botocore/data -mindepth 1 -maxdepth 1 -type d ! -name s3 ! -name sts -exec rm -r {} + \
 && gzip -n botocore/data/endpoints.json \
 && rm -r dulwich/aiohttp dulwich/cloud dulwich/porcelain dulwich/tests /opt/gitquorum/bin/dul* \
 && find dulwich -type f -regextype posix-extended \
        ! -regex '.*/(__init__|_objects|_pack|_typing|errors|file|lru_cache|object_format|objects|pack|protocol|refs)[.][^/]*' -delete \
 && rm -r docutils/writers/latex2e docutils/writers/odf_odt docutils/writers/s5_html docutils/writers/xetex \
 && rm -r docutils/writers/pep_html docutils/writers/manpage.py docutils/writers/__pycache__/manpage.* humanize/locale \
 && find docutils/languages docutils/parsers/rst/languages -type f ! -name 'en.*' ! -name '__init__.*' -delete \
 && find pygments/formatters pygments/styles -type f -regextype posix-extended \
        ! -regex '.*/(__init__|_mapping|default|html|monokai)[.][^/]*' -delete \
 && rm ./*.dist-info/RECORD botocore/data/*/*/examples-1.json \
 && find . \( -name '*.pyi' -o -name '*.pyx' -o -name '*.pxd' \) -delete \
 && find . -name '*.so' -exec strip --strip-unneeded {} +

# The wheel, built once, with a locked build backend; installed beside the dependencies, to be a small layer of its own.
FROM dependencies AS application
COPY requirements-build.lock /tmp/
RUN python3 -m venv --without-pip /opt/build \
 && python3 -m pip --python /opt/build/bin/python install --disable-pip-version-check --quiet --no-cache-dir \
        --require-hashes --only-binary :all: --requirement /tmp/requirements-build.lock
WORKDIR /src
COPY pyproject.toml README.md SECURITY.md compose.yaml ./
COPY docs docs
COPY tests/README.md tests/
COPY chart/values.yaml chart/
COPY node node
COPY broker broker
COPY api api
RUN /opt/build/bin/python -m hatchling build --target wheel --directory /tmp/wheel \
 && python3 -m pip --python /opt/gitquorum/bin/python install --disable-pip-version-check --quiet --no-deps --no-index \
        --prefix /opt/application /tmp/wheel/*.whl

FROM base
LABEL org.opencontainers.image.title="gitquorum" \
      org.opencontainers.image.description="A replicated Git server: a push that is acknowledged is on a quorum of machines."
COPY --from=dependencies /opt/gitquorum /opt/gitquorum
COPY --from=application /opt/application /opt/gitquorum
COPY tools/healthcheck /usr/local/bin/gitquorum-healthcheck
# XDG_STATE_HOME keeps the record of the node's cluster out of a home folder, which would vanish with the container.
ENV PATH=/opt/gitquorum/bin:$PATH \
    PYTHONUNBUFFERED=1 \
    PYTHONDONTWRITEBYTECODE=1 \
    GITQUORUM_HOST=:: \
    GITQUORUM_PORT=3001 \
    GITQUORUM_DATA_DIR=/data \
    GITQUORUM_HOME=/etc/gitquorum \
    XDG_STATE_HOME=/state
# Group 0 is what /data belongs to, so that the container may run as any other user id as well (see docs/run/deploy.md).
USER 10001:0
WORKDIR /data
VOLUME /data
EXPOSE 3001 3021
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=5s --timeout=4s --start-period=60s --retries=3 CMD ["gitquorum-healthcheck"]
ENTRYPOINT ["tini", "--", "gitquorum"]
CMD ["serve", "--config", "/etc/gitquorum/node.toml"]
