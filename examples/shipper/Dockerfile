FROM scratch
COPY shipper /shipper
ENTRYPOINT ["/shipper"]
