# To build the image, run this in the checkout: docker build -f deploy/Dockerfile -t kvql .
# The image needs glibc, because google-re2 has no wheel for Alpine.
FROM python:3.13-slim AS build
WORKDIR /src
COPY pyproject.toml README.md LICENSE ./
COPY kvql kvql
COPY server server
COPY shell shell
RUN python -m venv /opt/kvql
RUN /opt/kvql/bin/pip install '.[http,lua,mongodb,s3]'

FROM python:3.13-slim
RUN useradd --uid 10001 --home-dir /var/lib/kvql --create-home kvql
COPY --from=build /opt/kvql /opt/kvql
ENV PATH=/opt/kvql/bin:$PATH
ENV KVQL_SERVER_LISTEN=0.0.0.0:7443
USER kvql
WORKDIR /var/lib/kvql
VOLUME /var/lib/kvql
EXPOSE 7443
HEALTHCHECK CMD ["kvql-server", "health"]
ENTRYPOINT ["kvql-server"]
# `users add` creates the store. The server must not silently create a new one on an empty volume.
CMD ["start", "--no-create"]
