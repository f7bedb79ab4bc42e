Tenant: [{id: default}]
